package events

import (
	"cmp"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// endedBy lists the events that begin a lasting fault, and the event that ends each. Without one,
// the fault lasts until End or a restart. A new process raises the event again if the cause remains.
var endedBy = map[string]string{
	"audit_log_failing":         "audit_log_works",
	"cache_exceeds_disk":        "",
	"charts_failing":            "charts_work",
	"clock_wrong":               "clock_right",
	"config_reload_failed":      "config_reloaded",
	"credentials_reload_failed": "config_reloaded",
	"directory_in_memory":       "",
	"disk_low":                  "disk_not_low",
	"disk_not_mounted":          "",
	"event_file_failing":        "event_file_works",
	"files_used_up":             "files_available",
	"journal_disk_full":         "journal_disk_not_full",
	"journal_file_deleted":      "",
	"log_failing":               "log_works",
	"master_key_unavailable":    "master_key_available",
	"memory_limit_low":          "",
	"memory_setting_low":        "",
	"node_not_joined":           "",
	"site_record_failing":       "site_record_stored",
	"site_settings_rejected":    "",
	"read_cache_media_failed":   "",
	"upgrade_not_applied":       "",
}

type faultKey struct {
	kind   string
	volume uuid.UUID
}

func (l *Log) trackLocked(e cache.Event) {
	for kind, end := range endedBy {
		switch key := (faultKey{kind, e.Volume}); e.Type {
		case kind:
			f := api.Fault{Type: kind, Since: cmp.Or(l.faults[key].Since, e.Time.UTC()), Text: e.Text}
			if e.Volume != uuid.Nil {
				f.Volume = e.Volume.String()
			}
			l.faults[key] = f
		case end, "volume_deleted":
			delete(l.faults, key)
		}
	}
}

// End ends a fault, if it has begun.
func (l *Log) End(kind string, volume uuid.UUID) {
	l.mu.Lock()
	defer l.mu.Unlock()
	delete(l.faults, faultKey{kind, volume})
}

// Faults returns the faults that have not ended, oldest first.
func (l *Log) Faults() []api.Fault {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.SortedFunc(maps.Values(l.faults), func(a, b api.Fault) int {
		return cmp.Or(a.Since.Compare(b.Since), cmp.Compare(a.Text, b.Text), cmp.Compare(a.Volume, b.Volume))
	})
}
