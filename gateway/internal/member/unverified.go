package member

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// An owner that goes on unverified first records in the cluster's state where its log ends. A replica
// that returns with a longer log learns from that record that it may have held acknowledged writes.
// The log itself cannot carry the record, because the owner may have released that part by then.
const (
	unverifiedPrefix = "unverified/" // volume UUID: a list of replication.UnverifiedStart
	maxUnverified    = 8             // per volume
)

func decodeStarts(record string) (starts []replication.UnverifiedStart) {
	if json.Unmarshal([]byte(record), &starts) != nil {
		return nil
	}
	return starts
}

// startQueue collects the unverified starts of all volumes, so that they share log entries.
type startQueue struct {
	ready   chan struct{}
	pending sync.Map // volume UUID: replication.UnverifiedStart
}

// startsPerUpdate keeps an update below meta.MaxCommand.
const startsPerUpdate = 256

// recordStarts commits the queued starts until ctx ends. Owners queue theirs until they see it.
func (m *Member) recordStarts(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.starts.ready:
		}
		batch := map[string]replication.UnverifiedStart{}
		m.starts.pending.Range(func(id, start any) bool {
			m.starts.pending.Delete(id)
			batch[unverifiedPrefix+id.(uuid.UUID).String()] = start.(replication.UnverifiedStart)
			return len(batch) < startsPerUpdate
		})
		err := m.UpdateRecords(ctx, func(records map[string]string) {
			for key, start := range batch {
				if starts := decodeStarts(records[key]); !slices.Contains(starts, start) {
					text, _ := json.Marshal(append(starts[max(0, len(starts)+1-maxUnverified):], start)) // numbers always encode
					records[key] = string(text)
				}
			}
			maps.DeleteFunc(records, m.isStartOfDeletedVolume)
		})
		if err != nil {
			m.log.Debug("cannot record unverified starts", "err", err)
		}
	}
}

func (m *Member) isStartOfDeletedVolume(key, _ string) bool {
	text, ok := strings.CutPrefix(key, unverifiedPrefix)
	id, err := uuid.Parse(text)
	return ok && err == nil && m.Raft.State().Volume(id) == nil
}

// lossWatch implements replicator.LossWatcher for one replica.
type lossWatch struct {
	m      *Member
	volume uuid.UUID
	local  *cache.Replica

	mu   sync.Mutex
	cuts []replication.Cut // for epochs that this node's state does not show yet
}

func (w *lossWatch) starts() []replication.UnverifiedStart {
	return decodeStarts(w.m.Record(unverifiedPrefix + w.volume.String()))
}

func (w *lossWatch) RecordStart(start replication.UnverifiedStart) bool {
	if slices.Contains(w.starts(), start) {
		return true
	}
	w.m.starts.pending.Store(w.volume, start)
	select {
	case w.m.starts.ready <- struct{}{}:
	default:
	}
	return false
}

func (w *lossWatch) Cut(c replication.Cut) {
	w.mu.Lock()
	w.cuts = append(w.cuts, c)
	w.mu.Unlock()
	w.judgeCuts()
}

func (w *lossWatch) Diverged(err error) {
	w.local.ReportCut(fmt.Sprintf("node %s holds writes that the volume's owner lacks, as after a restore of other nodes from a backup: %v", w.m.Raft.ID(), err))
}

// judgeCuts reports the cuts that follow from an unverified start.
func (w *lossWatch) judgeCuts() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.cuts = slices.DeleteFunc(w.cuts, func(cut replication.Cut) bool {
		c := w.m.Raft.State().Configuration(w.volume) // first: a start is recorded before its epoch
		causes := slices.DeleteFunc(w.starts(), func(start replication.UnverifiedStart) bool {
			return !start.Lacks(cut.Tail) || slices.Contains(cut.SameData, start.Tail)
		})
		if len(causes) == 0 {
			return c == nil || c.Epoch >= uint64(cut.For)
		}
		w.report(cut, causes)
		return true
	})
}

// report opens writes_lost if there is evidence that one of the starts has lost acknowledged writes.
// Otherwise it warns: an ordinary power cut also leaves records that only one node has, and a node
// cannot tell them from the last writes that were acknowledged. Below format level 8 no journal
// has such evidence, so its absence proves nothing.
func (w *lossWatch) report(cut replication.Cut, starts []replication.UnverifiedStart) {
	state := w.m.Raft.State()
	v := state.Volume(w.volume)
	if v == nil {
		return
	}
	describe := func(start replication.UnverifiedStart) string {
		return fmt.Sprintf("volume %s continued from LSN %d while node %s was absent, which held writes up to LSN %d",
			v.Name, start.Tail.LSN, w.m.Raft.ID(), cut.Tail.LSN)
	}
	for _, start := range starts {
		if start.Lacks(cut.Committed) {
			w.local.ReportCut(fmt.Sprintf("%s: they were committed up to LSN %d at least, so another node has started from an earlier disk",
				describe(start), cut.Committed.LSN))
			return
		}
	}
	if v.Policy.Effective(v.WriteThrough).Ack == cache.Memory {
		w.local.ReportCut(describe(starts[0]) + ": they were acknowledged at memory")
		return
	}
	if state.Level < meta.LevelFormat8 {
		w.local.ReportCut(describe(starts[0]) + ": they may have been acknowledged, which a journal records only from format level 8")
		return
	}
	w.m.opt.Events.Emit("warning", "unconfirmed_writes_discarded", w.volume, describe(starts[0])+
		": they are discarded, and are not known to have been acknowledged. That is normal after a shutdown or power cut. "+
		"If a node was started from a snapshot or backup, or its disk loses synced writes, follow the runbook for writes_lost")
}
