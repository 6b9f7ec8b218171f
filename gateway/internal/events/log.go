// Package events keeps the latest events of a node, in memory and in its data directory.
package events

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// Log remembers the latest events and counts all of them.
type Log struct {
	log     *slog.Logger
	Counter *prometheus.CounterVec

	written chan struct{} // closed when all of unwritten is in a file, or was given up
	closing chan struct{} // closed by Close
	dropped atomic.Uint64

	mu        sync.Mutex // guards the rest
	kept      history
	faults    map[faultKey]api.Fault
	unwritten chan cache.Event // to the files; nil: nothing is kept there

	writeBegan time.Time // zero unless a write is in flight
	failure    error     // of the last write
}

// New returns an empty log, which is kept in memory until Open.
func New(log *slog.Logger) *Log {
	l := &Log{log: log, faults: map[faultKey]api.Fault{}, Counter: prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "isergate_events_total", Help: "Events, by severity and type.",
	}, []string{"severity", "type"})}
	for severity, types := range eventTypes {
		for _, t := range types {
			l.Counter.WithLabelValues(severity, t)
		}
	}
	return l
}

// eventTypes are those that are counted from the start, with 0: a rate over the first one is seen.
var eventTypes = map[string][]string{
	"error": {
		"budget_fills", "contract_degraded", "contract_unmet", "files_used_up", "home_map_rebuilt", "journal_damaged", "journal_not_reclaimed", "journal_spill_full", "problem_opened", "unknown_volume_in_journal", "unreadable",
		"volume_failed", "volume_fenced", "volume_not_deleted", "volume_not_opened", "writes_lost",
	},
	"warning": {
		"bucket_full", "bucket_unreachable", "budget_fills", "destage_failing", "home_map_old", "home_map_rebuild", "journal_spilled", "lease_lapsed", "login_refused", "lost_writes_reported", "memory_limit_low",
		"memory_setting_low", "node_down", "problem_opened", "rdma_unavailable", "read_cache_media_failed", "read_cache_truncated", "reservations_cleared", "site_outage", "unconfirmed_writes_discarded", "volume_not_pinned", "volume_restored", "webhook_failing", "writers_slowed",
	},
	"info": {
		"bucket_not_full", "bucket_reachable", "contract_met", "destage_works", "drained", "files_available", "home_map_rebuilt", "journal_reclaimed", "journal_spill_ended", "policy_changed", "problem_closed",
		"volume_created", "volume_deleted", "volume_resized", "writers_not_slowed",
	},
}

// Add takes an event in. It does not block.
func (l *Log) Add(e cache.Event) {
	l.Counter.WithLabelValues(e.Severity, e.Type).Inc()
	l.mu.Lock()
	defer l.mu.Unlock()
	select {
	case l.unwritten <- e:
	default:
		if l.unwritten != nil { // the disk does not answer
			l.dropped.Add(1)
		}
	}
	l.kept.add(e)
	l.trackLocked(e)
}

// All returns what is remembered, newest last.
func (l *Log) All() []cache.Event {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Concat(l.kept.older, l.kept.latest)
}

// Emit logs and records an event of the gateway itself.
func (l *Log) Emit(severity, kind string, volume uuid.UUID, text string) {
	level := map[string]slog.Level{"info": slog.LevelInfo, "warning": slog.LevelWarn, "error": slog.LevelError}[severity]
	l.log.Log(context.Background(), level, "gateway event", "type", kind, "text", text)
	l.Add(cache.Event{Time: time.Now(), Severity: severity, Type: kind, Volume: volume, Text: text})
}
