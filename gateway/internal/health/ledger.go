package health

import (
	"context"
	"encoding/json"
	"maps"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/fair"
)

// Store holds records by key. Methods may be called concurrently.
type Store interface {
	// Record returns the value of a key, or "".
	Record(key string) string
	// Records returns a copy of the records whose keys have a prefix.
	Records(prefix string) map[string]string
	// UpdateRecords lets change edit all records, atomically. It may call change more than once.
	UpdateRecords(ctx context.Context, change func(map[string]string)) error
}

// The prefixes of the keys. Values are JSON.
const (
	lostPrefix      = "lost/"      // volume UUID: api.LostWrites
	dismissedPrefix = "dismissed/" // problem ID: the UUIDs of the volumes that it named
	nodePrefix      = "node/"      // node ID: nodeRecord
	silencePrefix   = "silence/"   // problem ID, code or "all": api.Silence
	openPrefix      = "open/"      // problem ID: openRecord
	ownPrefix       = "own/"       // the same for no_quorum, which no quorum can record
	storyPrefix     = "story/"     // problem ID: story
	ownStoryPrefix  = "own-story/" // the same for no_quorum
)

func encode(value any) string {
	text, _ := json.Marshal(value) // strings, numbers and current times always encode
	return string(text)
}

// decode returns nil for a missing or unreadable record.
func decode[T any](text string) *T {
	var value *T
	if text == "" || json.Unmarshal([]byte(text), &value) != nil {
		return nil
	}
	return value
}

// Ledger is the durable state of the health model. A standalone node keeps it in the file "health"
// of its data directory. A cluster keeps it in Raft, and a member's file holds what is not committed
// yet, including what the node recorded before it became a member.
type Ledger struct {
	own    *file
	shared Store      // own on a standalone node
	moving fair.Mutex // so that commit cannot bring back a loss that was acknowledged meanwhile
}

// OpenLedger reads the file of a data directory. After an error the ledger is empty and usable.
func OpenLedger(dataDir string) (*Ledger, error) {
	own, err := openFile(filepath.Join(dataDir, "health"))
	return &Ledger{own: own, shared: own}, err
}

// Share moves the ledger to a cluster. It must precede every other call.
func (l *Ledger) Share(cluster Store) { l.shared = cluster }

// RecordLoss notes that a volume lost writes. It does not block.
func (l *Ledger) RecordLoss(volume uuid.UUID, at time.Time, reason string) {
	key, loss := lostPrefix+volume.String(), encode(api.LostWrites{First: at.UTC(), Last: at.UTC(), Reason: reason})
	l.own.edit(func(records map[string]string) { records[key] = mergeLosses(records[key], loss) })
}

// LostWrites returns the unacknowledged losses of a volume, or nil.
func (l *Ledger) LostWrites(volume uuid.UUID) *api.LostWrites {
	key := lostPrefix + volume.String()
	own := l.own.Record(key) // first, because commit adds to shared before it removes from own
	return decode[api.LostWrites](mergeLosses(own, l.shared.Record(key)))
}

func mergeLosses(a, b string) string {
	x, y := decode[api.LostWrites](a), decode[api.LostWrites](b)
	switch {
	case x == nil:
		return b
	case y == nil:
		return a
	case y.Last.After(x.Last):
		x.Last, x.Reason = y.Last, y.Reason
	}
	if y.First.Before(x.First) {
		x.First = y.First
	}
	return encode(x)
}

// Acknowledge forgets the losses of volumes, except of those with a loss after before, if that is
// given. It is durable when it returns nil.
func (l *Ledger) Acknowledge(ctx context.Context, volumes []uuid.UUID, before *time.Time) error {
	l.moving.Lock()
	defer l.moving.Unlock()
	forget := func(records map[string]string) {
		for _, id := range volumes {
			key := lostPrefix + id.String()
			if loss := decode[api.LostWrites](records[key]); loss != nil && (before == nil || !loss.Last.After(*before)) {
				delete(records, key)
			}
		}
	}
	if err := l.shared.UpdateRecords(ctx, forget); err != nil {
		return err
	}
	l.own.edit(forget)
	return l.own.save(ctx)
}

// Dismiss marks a notice as dismissed for some volumes, given by their sorted UUIDs.
func (l *Ledger) Dismiss(ctx context.Context, id string, volumes []string) error {
	return l.update(ctx, func(records map[string]string) { records[dismissedPrefix+id] = encode(append([]string{}, volumes...)) })
}

// DismissHosts adds hosts to those for which a notice is dismissed.
func (l *Ledger) DismissHosts(ctx context.Context, id string, hosts []string) error {
	return l.update(ctx, func(records map[string]string) {
		all := append([]string{}, hosts...)
		if earlier := decode[[]string](records[dismissedPrefix+id]); earlier != nil {
			all = append(all, *earlier...)
		}
		slices.Sort(all)
		records[dismissedPrefix+id] = encode(slices.Compact(all))
	})
}

// Restore undoes Dismiss and DismissHosts.
func (l *Ledger) Restore(ctx context.Context, id string) error {
	return l.update(ctx, func(records map[string]string) { delete(records, dismissedPrefix+id) })
}

// update is durable when it returns nil.
func (l *Ledger) update(ctx context.Context, change func(map[string]string)) error {
	if err := l.shared.UpdateRecords(ctx, change); err != nil || l.shared != Store(l.own) {
		return err
	}
	return l.own.save(ctx)
}

// commit moves a member's records from its file to the cluster.
func (l *Ledger) commit(ctx context.Context) error {
	l.moving.Lock()
	defer l.moving.Unlock()
	pending := l.own.Records("")
	maps.DeleteFunc(pending, func(key, _ string) bool {
		return strings.HasPrefix(key, ownPrefix) || strings.HasPrefix(key, ownStoryPrefix)
	})
	if len(pending) == 0 || l.shared == Store(l.own) {
		return nil
	}
	err := l.shared.UpdateRecords(ctx, func(records map[string]string) {
		for key, value := range pending {
			if strings.HasPrefix(key, lostPrefix) {
				records[key] = mergeLosses(records[key], value)
			} else if records[key] == "" {
				records[key] = value
			}
		}
	})
	if err == nil {
		l.own.edit(func(records map[string]string) {
			maps.DeleteFunc(records, func(key, value string) bool { return pending[key] == value })
		})
	}
	return err
}

// Save writes the node's file if it has changed.
func (l *Ledger) Save(ctx context.Context) error { return l.own.save(ctx) }
