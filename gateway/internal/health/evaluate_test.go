package health

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// healthy returns three nodes with 205 volumes at quorum, which node "b" serves.
func healthy() Input {
	in := Input{Overview: &api.Overview{Member: true, Time: time.Now()}}
	var replicas []api.Replica
	for _, id := range []string{"a", "b", "c"} {
		node := api.ClusterNode{ID: id, Name: "gw-" + id, Self: id == "a", Alive: true, Voter: true, State: "up", Condition: "up"}
		in.Overview.Nodes = append(in.Overview.Nodes, api.NodeOverview{ClusterNode: node, Reachable: true, Status: &api.Status{}})
		replicas = append(replicas, api.Replica{Node: id, InSync: true})
	}
	for i := range 205 {
		name, policy := fmt.Sprint("v", i), api.Policy{Ack: "quorum", Flush: "quorum", OnUnmet: "block"}
		in.Volumes = append(in.Volumes, api.Volume{Name: name, UUID: name, Policy: policy, Bucket: "s3://b", Replicas: slices.Clone(replicas)})
		in.Overview.Volumes = append(in.Overview.Volumes, api.VolumeSummary{Name: name, UUID: name, Policy: policy, Owner: "b", State: "available", ContractMet: true})
	}
	return in
}

func TestOutageNamesTheSwitchIfThereIsAMirror(t *testing.T) {
	for want, mirrors := range [][]api.VolumeMirror{nil, {{Name: "m", State: api.MirrorCurrent}}} {
		in := healthy()
		for i := range in.Overview.Volumes {
			in.Overview.Volumes[i].BucketDownSince, in.Overview.Volumes[i].Mirrors = &in.Overview.Time, mirrors
		}
		if p := Evaluate(in); len(p) != 1 || strings.Count(p[0].Next, "mirror switch") != want {
			t.Errorf("with mirrors %v: %+v", mirrors, p)
		}
	}
}

func TestOneCauseIsOneProblem(t *testing.T) {
	now := time.Now()
	kill := func(in *Input, node int) {
		n := &in.Overview.Nodes[node]
		n.Reachable, n.Status = false, nil
	}
	for name, c := range map[string]struct {
		site     func(*Input)
		volume   func(*api.Volume, *api.VolumeSummary)
		want     string
		survives string
	}{
		"nothing": {survives: "1 node failure"},
		"a dead replica that is still in the in-sync set": {
			site: func(in *Input) { kill(in, 2) }, want: "warning node_down:c", survives: "none",
		},
		"a dead replica that has left it": {
			site: func(in *Input) { kill(in, 2) }, volume: func(v *api.Volume, _ *api.VolumeSummary) { v.Replicas[2].InSync = false },
			want: "warning node_down:c", survives: "none",
		},
		"a dead owner": {
			site: func(in *Input) { kill(in, 1) }, volume: func(_ *api.Volume, s *api.VolumeSummary) { s.Stale, s.ContractMet = true, false },
			want: "critical node_down:b", survives: "none",
		},
		"an owner that is silent about its volumes": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.Stale = true }, want: "warning volume_not_served:unreported", survives: "1 node failure",
		},
		"a bucket that the mirror does not copy": {
			site: func(in *Input) {
				other := in.Volumes[0]
				other.Name, other.UUID, other.Bucket = "other", "other", "s3://other"
				s := in.Overview.Volumes[0]
				s.Name, s.UUID, s.Mirrors = "other", "other", []api.VolumeMirror{{Name: "m", State: api.MirrorCurrent}}
				in.Volumes, in.Overview.Volumes = append(in.Volumes, other), append(in.Overview.Volumes, s)
			},
			want: "notice weak_policy:unmirrored", survives: "1 node failure",
		},
		"a gap in the history": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.HistoryGaps = 1 }, want: "warning bucket_damaged:history", survives: "1 node failure",
		},
		"a replica that is behind": {
			volume: func(v *api.Volume, _ *api.VolumeSummary) { v.Replicas[2].InSync = false }, want: "warning too_few_copies", survives: "none",
		},
		"one copy after a recovery": {
			site: func(in *Input) { in.Overview.Nodes = in.Overview.Nodes[1:2] }, volume: func(v *api.Volume, _ *api.VolumeSummary) { v.Replicas = v.Replicas[1:2] },
			want: "warning too_few_copies", survives: "none",
		},
		"no quorum": {
			site: func(in *Input) {
				kill(in, 1)
				kill(in, 2)
				in.Cluster = api.Cluster{Health: "cut off", Error: "no quorum"}
			},
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.Stale, s.State = true, "standby" }, want: "critical no_quorum", survives: "none",
		},
		"an outage that blocks writes": {
			site: func(in *Input) {
				for _, n := range in.Overview.Nodes {
					n.Status.Buckets = []api.BucketUse{{URL: "s3://b", Since: &now, Error: "S3 at h refuses connections", Detail: "raw"}}
				}
			},
			volume: func(_ *api.Volume, s *api.VolumeSummary) {
				s.BucketDownSince, s.DestageFailing, s.WritersSlowed, s.State, s.ContractMet = &now, &now, true, "degraded", false
			},
			want: "critical bucket_unreachable:" + bucketSubject("s3://b"), survives: "1 node failure",
		},
		"an upload that is being retried": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.DestageFailing = new(now.Add(-5 * time.Second)) }, survives: "1 node failure",
		},
		"uploads that keep failing": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.DestageFailing = new(now.Add(-15 * time.Second)) },
			want:   "warning uploads_behind:failing", survives: "1 node failure",
		},
		"throttling that stops uploads": {
			site: func(in *Input) {
				for _, n := range in.Overview.Nodes {
					n.Status.Buckets = []api.BucketUse{{URL: "s3://b", ThrottledSince: &now, Detail: "raw"}}
				}
			},
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.DestageFailing = new(now.Add(-15 * time.Second)) },
			want:   "warning bucket_throttled:" + bucketSubject("s3://b"), survives: "1 node failure",
		},
		"throttling that another node sees as an outage": {
			site: func(in *Input) {
				in.Overview.Nodes[0].Status.Buckets = []api.BucketUse{{URL: "s3://b", ThrottledSince: &now, Detail: "raw"}}
				in.Overview.Nodes[1].Status.Buckets = []api.BucketUse{{URL: "s3://b", Since: &now, Error: "S3 at h fails requests", Detail: "raw"}}
			},
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.DestageFailing = new(now.Add(-15 * time.Second)) },
			want:   "critical bucket_unreachable:" + bucketSubject("s3://b"), survives: "1 node failure",
		},
		"a short miss of the default recovery point": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.RecoveryPoint.MissedSince, s.RPOSeconds = &now, 60 }, survives: "1 node failure",
		},
		"a long one": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.RecoveryPoint.MissedSince, s.RPOSeconds = &now, 1000 },
			want:   "warning recovery_point_missed", survives: "1 node failure",
		},
		"a burst that would fill the dirty budget": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.FullInSeconds, s.RPOSeconds = new(60.0), 4 }, survives: "1 node failure",
		},
		"a lasting load that will": {
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.FullInSeconds, s.RPOSeconds = new(60.0), 40 },
			want:   "warning uploads_behind:filling", survives: "1 node failure",
		},
		"a new volume whose replica is joining": {
			volume: func(v *api.Volume, _ *api.VolumeSummary) { v.Created, v.Replicas[2].InSync = now, false }, survives: "none",
		},
		"the same with dirty data": {
			volume: func(v *api.Volume, s *api.VolumeSummary) {
				v.Created, v.Replicas[2].InSync, s.DirtyBytes = now, false, 512
			},
			want: "warning too_few_copies", survives: "none",
		},
		"a hung bucket that only another node has noticed": {
			site: func(in *Input) {
				in.Overview.Nodes[0].Status.Buckets = []api.BucketUse{{URL: "s3://b", Since: &now, Error: "S3 at h does not answer", Detail: "raw"}}
			},
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.UploadWaitSeconds, s.ContractMet = 20, false },
			want:   "critical bucket_unreachable:" + bucketSubject("s3://b"), survives: "1 node failure",
		},
		"flushes to the bucket": {
			volume: func(v *api.Volume, _ *api.VolumeSummary) { v.Policy.Flush = "object" }, survives: "loss of all nodes (flushed writes only)",
		},
		"the same with a bucket in another node's data directory": {
			site: func(in *Input) {
				in.Overview.Buckets = []api.BucketUse{{URL: "s3://b", Local: true}}
				in.Overview.Nodes[2].Status.Buckets = in.Overview.Buckets
			},
			volume: func(v *api.Volume, _ *api.VolumeSummary) { v.Policy.Flush = "object" }, want: "notice local_bucket", survives: "none",
		},
		"a promoted standby": {
			site:   func(in *Input) { in.Overview.Nodes[2].Status.Standby.TakenOverIn = "s3://b" },
			volume: func(_ *api.Volume, s *api.VolumeSummary) { s.State, s.ContractMet = "fenced", false },
			want:   "critical site_taken_over", survives: "1 node failure",
		},
		"a weak policy": {
			volume: func(v *api.Volume, _ *api.VolumeSummary) { v.Policy.Ack = "local" }, want: "notice weak_policy", survives: "1 node failure (flushed writes only)",
		},
	} {
		in := healthy()
		if c.site != nil {
			c.site(&in)
		}
		for i := range in.Volumes {
			if c.volume != nil {
				c.volume(&in.Volumes[i], &in.Overview.Volumes[i])
			}
		}
		newMonitor(t, t.TempDir(), "").Judge(in)
		var got []string
		for _, p := range in.Overview.Problems {
			if got = append(got, fmt.Sprint(p.Severity, " ", p.ID)); len(p.Volumes) != 205 || len(p.Summary) > 200 || p.Since.IsZero() {
				t.Errorf("%s: %d volumes since %v: %s", name, len(p.Volumes), p.Since, p.Summary)
			}
			if strings.HasPrefix(p.Summary, p.Title) {
				t.Errorf("%s: the summary repeats the title: %s", name, p.Summary)
			}
			if p.Code == api.ProblemNoQuorum && !strings.Contains(p.Next, "stalled disk") {
				t.Errorf("%s: advice %q", name, p.Next)
			}
		}
		if survives := in.Overview.Volumes[0].Survives.Text; strings.Join(got, ", ") != c.want || survives != c.survives {
			t.Errorf("%s: %q and survives %q, want %q and %q", name, got, survives, c.want, c.survives)
		}
		if ok := c.want == "" || strings.HasPrefix(c.want, "notice"); ok != (in.Overview.Verdict == api.SeverityOK) {
			t.Errorf("%s: verdict %s", name, in.Overview.Verdict)
		}
	}
}

func TestStuckUploadsPointToTheBucket(t *testing.T) {
	for name, change := range map[string]func(*api.VolumeSummary){
		"unmet":     func(s *api.VolumeSummary) { s.Policy.Flush, s.ContractMet = "object", false },
		"throttled": func(s *api.VolumeSummary) { s.WritersSlowed = true },
		"filling":   func(s *api.VolumeSummary) { s.FullInSeconds, s.RPOSeconds = new(60.0), 40 },
	} {
		for wait, want := range map[float64]bool{1: false, 40: true} {
			in := healthy()
			s := &in.Overview.Volumes[0]
			s.UploadWaitSeconds = wait
			change(s)
			if p := Evaluate(in); len(p) != 1 || strings.Contains(p[0].Next, "bucket responds") != want {
				t.Errorf("%s after %g s: %+v", name, wait, p)
			}
		}
	}
}

func TestFailoverCaveat(t *testing.T) {
	for p, want := range map[api.Policy]string{
		{Ack: "local", Flush: "local"}: "even after a flush.", {Ack: "local", Flush: "quorum"}: "until it is flushed.", {Ack: "quorum", Flush: "quorum"}: "",
	} {
		if got := FailoverCaveat(&api.Volume{Policy: p}); !strings.HasSuffix(got, want) || (got == "") != (want == "") {
			t.Errorf("%+v: %q", p, got)
		}
	}
}

func TestCompactEvents(t *testing.T) {
	down, up := api.Event{Type: "node_down", Text: "node a is down"}, api.Event{Type: "node_returned", Text: "node a is up again"}
	other, routine := api.Event{Type: "node_down", Text: "node b is down"}, api.Event{Type: "drained"}
	if got := CompactEvents([]api.Event{down, other, down, routine, routine, up, up, down}); !slices.Equal(got, []api.Event{down, other, routine, routine, up, down}) {
		t.Errorf("%+v", got)
	}
}

func TestProblemsOnlyCountTheTrash(t *testing.T) {
	in := healthy()
	for i := range in.Volumes[1:] {
		v := &in.Volumes[i+1]
		v.Trash, v.Policy.Ack = new(api.Trash), "local"
	}
	if p := Evaluate(in); len(p) != 0 {
		t.Errorf("the policies of the trash are a problem: %+v", p)
	}
	for _, c := range []struct {
		damaged          int
		summary, command string
	}{{7, "Objects of 1 entry in the trash are", "verify v7"}, {0, "Objects of volume v0 (and 1 entry in the trash) are", "verify v0"}} {
		in.Overview.Volumes[c.damaged].BucketDamage = "missing"
		if p := Evaluate(in); len(p) != 1 || !strings.HasPrefix(p[0].Summary, c.summary) || !strings.HasSuffix(p[0].Command, c.command) {
			t.Errorf("want %q: %+v", c.summary, p)
		}
	}
	m := newMonitor(t, t.TempDir(), "")
	a, records, now := m.announcer(m.opt.Ledger.shared, openPrefix), map[string]*openRecord{}, time.Now()
	a.track(now, records, Evaluate(in))
	a.track(now.Add(hold), records, Evaluate(in))
	if r := records[string(api.ProblemBucketDamaged)]; r.Volumes != 1 || !slices.Equal(r.Problem.Volumes, []string{"v0"}) || r.Problem.Trashed != nil {
		t.Errorf("the webhook gets %+v", r)
	}
}
