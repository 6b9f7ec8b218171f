package health

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// selfEvident codes follow from stored state, or from what a node finds out as soon as it serves.
const selfEvident = `bucket_throttled bucket_unreachable contract_unmet guard_lifted import_interrupted local_bucket no_quorum node_down node_slow purge_suspended recovery_failed
	host_cut_off too_few_copies upgrade_pending volume_stalled weak_policy webhook_failing writes_lost`

func TestProblemStaysOpenWhileNobodyCanTell(t *testing.T) {
	covered := strings.Fields(selfEvident)
	for ids, blind := range map[string]func(in *Input, s *api.VolumeSummary, id string){
		"bucket_unsafe buckets_differ credential_expiring journal_filling key_missing node_impaired restart_pending settings_differ standby_behind": func(in *Input, _ *api.VolumeSummary, _ string) {
			in.Overview.Nodes[1].Status, in.Overview.Nodes[1].Reachable = nil, false
		},
		"bucket_unsafe job_failing:scrub purge_withheld schedule_failing site_taken_over standby_not_ready volume_not_served:handover": func(in *Input, _ *api.VolumeSummary, id string) {
			in.Conditions = map[string]*api.Conditions{"b": {Undecided: []string{id}}}
		},
		"bucket_damaged bucket_full collection_failing job_failing:scrub limit_near pin_failed recovery_point_missed": func(_ *Input, s *api.VolumeSummary, _ string) {
			s.State = "opening"
		},
		"mirror_behind:m mirror_diverged:m": func(_ *Input, s *api.VolumeSummary, _ string) {
			s.Mirrors = []api.VolumeMirror{{Name: "m", State: api.MirrorSyncing}}
		},
		"over_budget":            func(in *Input, _ *api.VolumeSummary, _ string) { in.Budget.Amount = 1 },
		"bucket_damaged:history": func(in *Input, s *api.VolumeSummary, _ string) { s.BucketDownSince = &in.Overview.Time },
		"uploads_behind:failing": func(_ *Input, s *api.VolumeSummary, _ string) { s.UploadWaitSeconds = 15 },
		"host_disconnected path_missing single_path wrong_transport": func(in *Input, _ *api.VolumeSummary, _ string) {
			setPaths(in, map[string]string{"db1": "a"}, "c")
		},
	} {
		for id := range strings.FieldsSeq(ids) {
			code, _, _ := strings.Cut(id, ":")
			covered = append(covered, code)
			a, in := newAnnounced(t, ""), healthy()
			p := api.Problem{ID: id, Code: api.ProblemCode(code), Severity: api.SeverityWarning, Nodes: []string{"a"}, Volumes: []string{"v1"}}
			a.minute(1, p)
			p.Nodes, p.Volumes = []string{"b"}, []string{"v0"}
			a.minute(0, p)
			open := func(in Input) bool {
				a.m.Judge(in)
				return slices.ContainsFunc(in.Overview.Problems, func(p api.Problem) bool { return p.ID == id })
			}
			if blind(&in, &in.Overview.Volumes[0], id); !open(in) {
				t.Errorf("%s closes without evidence", id)
			}
			if open(healthy()) {
				t.Errorf("%s outlasts its cause", id)
			}
		}
	}
	for _, k := range Kinds {
		if !slices.Contains(covered, string(k.Code)) {
			t.Errorf("%s: decide what keeps it open across a restart or failover, and list it in this file", k.Code)
		}
	}
}
