package modeltest

import (
	"bytes"
	"context"
	"slices"
	"sync"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// group stands in for the replication protocol, which has its own simulation. It keeps the
// committed log of a volume, and the test decides when a replica receives it.
type group struct {
	mu      sync.Mutex // guards the group and its members
	epoch   uint64
	owner   *member
	base    cache.LSN // the records up to here are in the bucket only
	records []record
}

type record struct {
	journal.Record
	payload []byte
}

func (g *group) last() cache.LSN          { return g.base + cache.LSN(len(g.records)) }
func (g *group) at(lsn cache.LSN) *record { return &g.records[lsn-g.base-1] }

// forget drops the records up to lsn, which are in the bucket.
func (g *group) forget(lsn cache.LSN) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if lsn > g.base {
		g.records, g.base = slices.Delete(g.records, 0, int(lsn-g.base)), lsn
	}
}

// member is a cache.Replicator. A deposed one keeps its role until the test tells it otherwise:
// it can journal, upload and collect, but has no lease and commits nothing.
type member struct {
	*group
	w       *world
	replica *cache.Replica

	standing cache.Standing // End is the last record in the journal
	valid    cache.LSN      // the journal agrees with the group up to here
	serves   uint64         // the epoch that it believes to own
	marks    []cache.LSN    // valid as of each journal write
	closed   bool
}

func (g *group) join(w *world, r *cache.Replica, held cache.Held) *member {
	g.mu.Lock()
	defer g.mu.Unlock()
	m := &member{group: g, w: w, replica: r, standing: held.Standing, valid: held.Standing.Base}
	if m.standing.Incarnation == uuid.Nil {
		m.standing.Incarnation = uuid.New()
	}
	for _, r := range held.Records {
		if r.LSN > g.last() || r.LSN > g.base && r.Epoch != g.at(r.LSN).Epoch {
			break
		}
		m.valid = r.LSN
	}
	return m
}

func (m *member) markLocked() uint64 {
	m.marks = append(m.marks, m.valid)
	return uint64(len(m.marks))
}

// appendLocked journals a new record, and adds it to the group's log unless m is deposed.
func (m *member) appendLocked(submit func(lsn cache.LSN, mark uint64) error) error {
	m.standing.End++
	lsn, owner := m.standing.End, m.serves == m.epoch
	if owner {
		m.valid = lsn
	}
	if err := submit(lsn, m.markLocked()); err != nil || !owner {
		return err
	}
	return m.replica.Fetch(lsn-1, lsn, func(r *journal.Record, payload [][]byte) error {
		m.records = append(m.records, record{*r, bytes.Join(payload, nil)[:r.PayloadBytes]})
		return nil
	})
}

func (m *member) Append(e cache.Entry) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.serves == 0 {
		return cache.ErrStandby
	}
	return m.appendLocked(func(lsn cache.LSN, mark uint64) error {
		_, err := e.Journal(m.serves, lsn, mark, false)
		return err
	})
}

func (m *member) Synced(mark uint64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.serves != 0 && mark > 0 {
		m.replica.Committed(m.marks[mark-1])
	}
}

func (m *member) Release(lsn cache.LSN) cache.LSN {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.standing.Base = max(m.standing.Base, min(lsn, m.valid))
	if m.closed || len(m.marks) == 0 || m.replica.Stand(m.standing, m.markLocked()) != nil {
		return 0
	}
	return m.standing.Base
}

func (m *member) Known() cache.LSN {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.valid
}

func (m *member) Current() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.serves != m.epoch {
		return cache.ErrStandby
	}
	return nil
}

// Headers lets a replica follow the owner's uploads without the bucket.
func (m *member) Headers(_ context.Context, from volumelog.Position) [][]byte {
	m.mu.Lock()
	owner := m.owner
	answers := m.w.sharesHeaders && owner != nil && owner != m
	m.mu.Unlock()
	if !answers {
		return nil
	}
	return owner.replica.Headers(from, 1<<20)
}

// locked runs f under the group's lock, and waits for the journal.
func (m *member) locked(f func() error) {
	m.mu.Lock()
	err := f()
	m.mu.Unlock()
	m.w.must("replication", err)
	synctest.Wait()
}

// standBy ends the member's ownership, and truncates its uncommitted records.
func (m *member) standBy() {
	m.locked(func() error {
		if m.serves != 0 {
			m.serves = 0
			m.replica.Standby()
		} else if len(m.marks) > 0 {
			return nil
		}
		m.standing.End = m.valid
		return m.replica.Stand(m.standing, m.markLocked())
	})
}

// load replaces the member's journal with the content of the bucket.
func (m *member) load() {
	loaded := make(chan cache.LSN, 1)
	m.locked(func() error {
		m.standing, m.valid = cache.Standing{Incarnation: uuid.New()}, 0
		return m.replica.Stand(m.standing, m.markLocked())
	})
	m.replica.Load(m.base, func(lsn cache.LSN, _ uint64) { loaded <- lsn })
	select {
	case lsn := <-loaded:
		m.locked(func() error {
			m.standing.Base, m.standing.End, m.valid = lsn, lsn, lsn
			return m.replica.Stand(m.standing, m.markLocked())
		})
	case <-time.After(timeout):
		m.w.fatalf("a replica did not load from the bucket")
	}
	m.w.count("replica load")
}

// next returns the first record that the member lacks, or nil.
func (m *member) next() *record {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.valid >= m.last() {
		return nil
	}
	return m.at(m.valid + 1)
}

// catchUp brings the member's journal up to date, but not its map.
func (m *member) catchUp() {
	m.standBy()
	if m.valid < m.base {
		m.load()
	}
	for r := m.next(); r != nil; r = m.next() {
		e, err := m.replica.Receive(m.w.ctx, r.Record, true, func(into [][]byte) error {
			scatter(into, r.payload)
			return nil
		})
		m.w.must("receive", err)
		m.locked(func() error {
			m.valid++
			m.standing.End = m.valid
			_, err := e.Journal(r.Epoch, m.valid, m.markLocked(), false)
			return err
		})
	}
}

// takeOver makes the member the owner of the next epoch.
func (m *member) takeOver() {
	m.catchUp()
	m.locked(func() error {
		m.epoch++
		m.owner, m.serves, m.standing.Promised = m, m.epoch, m.epoch
		return m.appendLocked(func(lsn cache.LSN, mark uint64) error { return m.replica.Fence(m.epoch, lsn, mark, true) })
	})
	m.locked(func() error {
		m.replica.Serve(m.epoch, m.valid)
		m.replica.Committed(m.valid)
		return nil
	})
}

func (m *member) close() {
	m.locked(func() error {
		if m.closed, m.serves = true, 0; m.owner == m {
			m.owner = nil
		}
		m.replica.Standby()
		return nil
	})
}
