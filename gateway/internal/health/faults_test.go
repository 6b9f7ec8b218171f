package health

import (
	"io/fs"
	"log/slog"
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/events"
)

// trackedEvents open a problem themselves. Without an ending event, Log.End or a restart closes it.
var trackedEvents = map[string]struct {
	code api.ProblemCode
	end  string
}{
	"node_not_joined":           {api.ProblemNodeImpaired, ""},
	"site_record_failing":       {api.ProblemNodeImpaired, "site_record_stored"},
	"charts_failing":            {api.ProblemNodeImpaired, "charts_work"},
	"config_reload_failed":      {api.ProblemNodeImpaired, "config_reloaded"},
	"site_settings_rejected":    {api.ProblemNodeImpaired, ""},
	"credentials_reload_failed": {api.ProblemNodeImpaired, "config_reloaded"},
	"cache_exceeds_disk":        {api.ProblemNodeImpaired, ""},
	"directory_in_memory":       {api.ProblemNodeImpaired, ""},
	"disk_low":                  {api.ProblemJournalFilling, "disk_not_low"},
	"disk_not_mounted":          {api.ProblemNodeImpaired, ""},
	"audit_log_failing":         {api.ProblemNodeImpaired, "audit_log_works"},
	"clock_wrong":               {api.ProblemNodeImpaired, "clock_right"},
	"event_file_failing":        {api.ProblemNodeImpaired, "event_file_works"},
	"log_failing":               {api.ProblemNodeImpaired, "log_works"},
	"files_used_up":             {api.ProblemNodeImpaired, "files_available"},
	"journal_disk_full":         {api.ProblemNodeImpaired, "journal_disk_not_full"},
	"journal_file_deleted":      {api.ProblemNodeImpaired, ""},
	"master_key_unavailable":    {api.ProblemNodeImpaired, "master_key_available"},
	"memory_limit_low":          {api.ProblemNodeImpaired, ""},
	"memory_setting_low":        {api.ProblemNodeImpaired, ""},
	"read_cache_media_failed":   {api.ProblemNodeImpaired, ""},
	"upgrade_not_applied":       {api.ProblemNodeImpaired, ""},
}

// stateEvents accompany a state from which Evaluate derives the problem, once it does harm.
var stateEvents = map[api.ProblemCode]string{
	api.ProblemBucketDamaged:       "bucket_damaged history_gap mirror_incomplete snapshot_damaged unreadable wrapped_key_lost",
	api.ProblemBucketFull:          "bucket_full",
	api.ProblemBucketUnreachable:   "bucket_unreachable",
	api.ProblemBucketUnsafe:        "bucket_retention",
	api.ProblemBucketsDiffer:       "bucket_mismatch",
	api.ProblemCollectionFailing:   "collection_failing",
	api.ProblemContractUnmet:       "contract_degraded contract_unmet journal_spill_full",
	api.ProblemJournalFilling:      "journal_not_reclaimed journal_spilled unknown_volume_in_journal",
	api.ProblemKeyMissing:          "volume_locked",
	api.ProblemMirrorBehind:        "mirror_lost_objects",
	api.ProblemMirrorDiverged:      "mirror_diverged",
	api.ProblemNodeDown:            "node_down",
	api.ProblemNodeImpaired:        "journal_damaged rdma_unavailable",
	api.ProblemPinFailed:           "volume_not_pinned",
	api.ProblemRecoveryPointMissed: "recovery_point_missed",
	api.ProblemScheduleFailing:     "schedule_failing",
	api.ProblemTooFewCopies:        "replica_replaced",
	api.ProblemUpgradePending:      "map_too_large",
	api.ProblemUploadsBehind:       "budget_fills destage_failing destage_stalled writers_slowed",
	api.ProblemVolumeNotServed:     "snapshot_not_opened volume_ volume_left_out volume_not_opened", // volume_ is followed by a state
	api.ProblemWebhookFailing:      "webhook_failing",
	api.ProblemWritesLost:          "lost_writes_reported writes_lost",
}

const (
	// pastEvents report something that is over, or that the gateway repairs at once.
	pastEvents = `bucket_loss_accepted bucket_repaired collection_failed config_reloaded health_records_lost history_changed meter_reset
		home_map_old home_map_rebuild home_map_rebuilt import_abandoned journal_superseded login_refused lun_unmapped_in_use problem_opened
		mirror_repaired mirror_switched read_cache_truncated reservations_cleared rollback_interrupted stale_lun_refused token_outlives_creator
		site_rebuilt site_record_damaged standby_handed_over standby_promoted standby_reloading volume_deleted volume_not_deleted volume_renamed volume_restored
		volume_rolled_back volume_set_aside volume_taken_over unconfirmed_writes_discarded`
	// adviceEvents comment on a configuration that works.
	adviceEvents = "config_warning"
)

func TestEveryWarningEventIsClassified(t *testing.T) {
	classified := strings.Fields(pastEvents + " " + adviceEvents)
	for _, types := range stateEvents {
		classified = append(classified, strings.Fields(types)...)
	}
	for kind := range trackedEvents {
		classified = append(classified, kind)
	}
	raises := regexp.MustCompile(`(?:"warning"|"error"|severity), (?:Type: )?"([a-z_]+)"`)
	source, raised := os.DirFS("../../.."), map[string]bool{}
	for _, root := range []string{"cache", "cluster", "gateway", "internal"} {
		err := fs.WalkDir(source, root, func(path string, d fs.DirEntry, err error) error {
			if err == nil && d.Name() == "node_modules" {
				return fs.SkipDir
			} else if err != nil || !strings.HasSuffix(path, ".go") || strings.HasSuffix(path, "_test.go") {
				return err
			}
			text, err := fs.ReadFile(source, path)
			for line := range strings.Lines(string(text)) {
				if !strings.Contains(line, `, "`) && !strings.Contains(line, "Type: ") {
					continue
				}
				if m := raises.FindStringSubmatch(line); m != nil {
					if raised[m[1]] = true; !slices.Contains(classified, m[1]) {
						t.Errorf("%s raises %s: give it a problem if its cause can last, and list it in this file", path, m[1])
					}
				}
			}
			return err
		})
		if err != nil {
			t.Fatal(err)
		}
	}
	for _, kind := range classified {
		if !raised[kind] {
			t.Errorf("nothing raises %s", kind)
		}
	}
}

func TestFaultIsAProblemUntilItEnds(t *testing.T) {
	for kind, want := range trackedEvents {
		log, in, volume := events.New(slog.New(slog.DiscardHandler)), healthy(), uuid.New()
		in.Volumes[0].UUID, in.Overview.Volumes[0].UUID = volume.String(), volume.String()
		problems := func() []api.Problem {
			in.Conditions = map[string]*api.Conditions{"b": {Faults: log.Faults()}}
			return Evaluate(in)
		}
		log.Emit("error", kind, volume, "the cause")
		log.End(kind, uuid.New())
		for range api.KeptEvents + 1 {
			log.Emit("info", "drained", volume, "")
		}
		if p := problems(); len(p) != 1 || p[0].Code != want.code || !strings.Contains(p[0].Detail, "the cause") || strings.Contains(p[0].Summary, "%") {
			t.Errorf("after %s: %+v", kind, p)
		}
		if want.end == "" {
			log.End(kind, volume)
		} else {
			log.Emit("info", want.end, volume, "")
		}
		if p := problems(); len(p) > 0 {
			t.Errorf("after the end of %s: %+v", kind, p)
		}
	}
}

func TestBurstIsNoProblem(t *testing.T) {
	for _, c := range []struct {
		slowed   time.Duration
		dirty    int64
		problems int
	}{{7 * time.Second, 100, 0}, {35 * time.Second, 1, 0}, {35 * time.Second, 85, 1}} {
		in := healthy()
		s := &in.Overview.Volumes[0]
		s.WritersSlowed, s.SlowedSince, s.DirtyBytes, s.DirtyBudgetBytes = true, new(in.Overview.Time.Add(-c.slowed)), c.dirty, 100
		if p := Evaluate(in); len(p) != c.problems {
			t.Errorf("%+v: %+v", c, p)
		}
	}
}

func TestFrontendFaultIsAWarning(t *testing.T) {
	for _, kind := range []string{"rdma_unavailable", "portal_address_missing", "initiator_duplicated", "reservation_on_one_path"} {
		in := healthy()
		in.Conditions = map[string]*api.Conditions{"b": {Faults: []api.Fault{{Type: kind, Text: "the cause"}}}}
		if p := Evaluate(in); len(p) != 1 || p[0].Severity != api.SeverityWarning || p[0].Detail != "the cause" || !strings.Contains(p[0].Summary, "gw-b") {
			t.Errorf("%s: %+v", kind, p)
		}
	}
}
