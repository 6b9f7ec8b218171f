package mirror

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A store that is rolled back fails no request. So each object is looked up once after its put, and
// the newest one, the witness, at every audit. A rollback that takes a confirmed object also takes
// the witness.

// maxUnconfirmed is the number of puts that starts an audit early.
const maxUnconfirmed = 1 << 16

// marksEvery is the number of audits for each checkMarks.
const marksEvery = 10

// ledger lists the objects that the next audit must find in the mirror.
type ledger struct {
	puts    map[string]time.Time
	witness objectstore.Info // Modified is set only if a sync has found it
}

// adopt makes an object that a sync has found the witness, unless a newer one is known.
func (l *ledger) adopt(o objectstore.Info) {
	if w := l.witness; o.Key != "" && (w.Key == "" || !w.Modified.IsZero() && o.Modified.After(w.Modified)) {
		if !w.Modified.IsZero() {
			delete(l.puts, w.Key)
		}
		l.witness, l.puts[o.Key] = o, time.Time{}
	}
}

func (l *ledger) drop(key string) {
	if delete(l.puts, key); l.witness.Key == key {
		l.witness = objectstore.Info{}
	}
}

// noted is the mirror's bucket. It counts the bytes that are put, and keeps the ledger.
type noted struct {
	objectstore.Bucket
	m *Mirror
}

func (b noted) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	err := b.Bucket.PutIfAbsent(ctx, key, body)
	if err == nil {
		b.m.Uploaded.Add(int64(len(body)))
	}
	if err == nil || errors.Is(err, objectstore.ErrExists) {
		b.m.notePut(key)
	}
	return err
}

func (m *Mirror) notePut(key string) {
	if volumelog.ParseKey(key).Volume == uuid.Nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.ledger.puts[key], m.ledger.witness = time.Now(), objectstore.Info{Key: key}
	if len(m.ledger.puts) >= maxUnconfirmed {
		m.tasks.audit.Raise()
	}
}

func (b noted) Delete(ctx context.Context, keys ...string) error {
	b.m.mu.Lock()
	for _, key := range keys {
		b.m.ledger.drop(key)
	}
	b.m.mu.Unlock()
	return b.Bucket.Delete(ctx, keys...)
}

// auditor looks for changes that others have made to the mirror. Its requests follow the uploads.
type auditor struct {
	*Mirror
	turn   uuid.UUID // the volume that was checked last
	rounds int       // since checkMarks has succeeded
}

func (a *auditor) audit(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, 5*probeEvery)
	defer cancel()
	suspects, err := listRestored(ctx, a.To)
	a.turn = a.nextStream(a.turn)
	for _, id := range append(suspects, a.turn) {
		err = errors.Join(err, a.checkIdle(ctx, id))
	}
	if a.rounds++; a.rounds >= marksEvery {
		if failed := a.checkMarks(ctx); failed != nil {
			err = errors.Join(err, failed)
		} else {
			a.rounds = 0
		}
	}
	err = errors.Join(err, a.confirmPuts(ctx))
	a.mu.Lock()
	defer a.mu.Unlock()
	return errors.Join(err, a.rulesErr)
}

// nextStream returns the volume whose turn follows that of another.
func (m *Mirror) nextStream(after uuid.UUID) uuid.UUID {
	compare := func(a, b uuid.UUID) int { return bytes.Compare(a[:], b[:]) }
	m.mu.Lock()
	defer m.mu.Unlock()
	ids := slices.SortedFunc(maps.Keys(m.streams), compare)
	if len(ids) == 0 {
		return uuid.Nil
	}
	return ids[max(0, slices.IndexFunc(ids, func(id uuid.UUID) bool { return compare(id, after) > 0 }))]
}

// checkIdle starts a comparison if another gateway has added to the log of an idle volume.
func (m *Mirror) checkIdle(ctx context.Context, id uuid.UUID) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[id]
	if s == nil || s.running || s.stale || s.end.IsZero() {
		return nil
	}
	end, uploads := s.end, s.uploads
	m.mu.Unlock()
	foreign, err := m.pair.Continues(ctx, id, end)
	m.mu.Lock()
	if foreign && s.uploads == uploads {
		s.resyncLocked()
	}
	return err
}

// checkMarks compares the volumes again whose finished first copy is marked as incomplete. A rollback
// can bring the mark back without taking any object of a volume.
func (m *Mirror) checkMarks(ctx context.Context) error {
	marked, err := volumelog.IncompleteCopies(ctx, m.To)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, id := range marked {
		if s := m.streams[id]; s != nil && !s.end.IsZero() && !s.diverged() {
			s.resyncLocked()
		}
	}
	return err
}

// confirmPuts looks up the ledger's objects. If one is lost, it voids all watermarks.
func (m *Mirror) confirmPuts(ctx context.Context) error {
	m.mu.Lock()
	puts, witness := maps.Clone(m.ledger.puts), m.ledger.witness.Key
	m.mu.Unlock()
	byVolume := map[uuid.UUID][]string{}
	for key := range puts {
		id := volumelog.ParseKey(key).Volume
		byVolume[id] = append(byVolume[id], key)
	}
	var checks errgroup.Group
	checks.SetLimit(parallelSyncs)
	for id, keys := range byVolume {
		checks.Go(func() error {
			missing, err := m.pair.Lacks(m.meteredAudit(ctx, id, keys), id, keys)
			if err != nil {
				return err
			}
			for _, key := range missing {
				m.noteMissing(ctx, key, puts[key])
			}
			m.mu.Lock()
			defer m.mu.Unlock()
			for _, key := range keys {
				if key != witness && key != m.ledger.witness.Key && m.ledger.puts[key].Equal(puts[key]) {
					delete(m.ledger.puts, key)
				}
			}
			return nil
		})
	}
	return checks.Wait()
}

// meteredAudit marks the lookup of what a volume's first sync has put or found as one-time work.
// The witness is looked up at every audit.
func (m *Mirror) meteredAudit(ctx context.Context, id uuid.UUID, keys []string) context.Context {
	m.mu.Lock()
	defer m.mu.Unlock()
	s := m.streams[id]
	ofFirstSync := func(key string) bool { return key != m.ledger.witness.Key && !m.ledger.puts[key].After(s.firstSynced) }
	if s != nil && (s.end.IsZero() || slices.ContainsFunc(keys, ofFirstSync)) {
		return meter.WithOnce(ctx)
	}
	return ctx
}

// noteMissing handles an object that was put at the given time, and that the mirror lacks.
func (m *Mirror) noteMissing(ctx context.Context, key string, put time.Time) {
	expected := func() bool {
		at, found := m.ledger.puts[key]
		return found && at.Equal(put)
	}
	m.mu.Lock()
	lost := expected()
	m.mu.Unlock()
	if lost && time.Since(put) >= m.DeleteAfter { // another node may have passed its deletion on
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		_, err := m.From.Head(ctx, key)
		cancel()
		lost = !errors.Is(err, objectstore.ErrNotFound)
	}
	m.mu.Lock()
	if lost = lost && expected(); lost {
		m.forgetLocked()
	} else if expected() {
		m.ledger.drop(key)
	}
	m.mu.Unlock()
	if lost {
		m.set.opt.Event("warning", "mirror_lost_objects", uuid.Nil, fmt.Sprintf("mirror %s has lost %s, as after a rollback of its store; all volumes are compared again", m.Name, key))
	}
}

// forgetLocked voids all that is known of the mirror's contents.
func (m *Mirror) forgetLocked() {
	m.ledger = ledger{puts: map[string]time.Time{}}
	m.rescanLocked()
	for _, s := range m.streams {
		s.forgetLocked()
	}
}

// checkReceipt reads in the mirror that a volume's log reaches its watermark. If it does not, a
// comparison repairs it, or the volume is shown as failing.
func (m *Mirror) checkReceipt(ctx context.Context, id uuid.UUID) error {
	m.mu.Lock()
	s := m.streams[id]
	if s == nil || s.ended || s.copied < s.floor {
		m.mu.Unlock()
		return errCompared
	}
	r := s.receipt(s.end, s.lsn, s.time)
	m.mu.Unlock()
	_, err := r.Check(ctx, m.pair.To, volumelog.DepthTail)
	if errors.Is(err, volumelog.ErrBadCopy) || errors.Is(err, volumelog.ErrDiverged) {
		s.change(func() {
			s.refused = true
			s.resyncLocked()
		})
	}
	return err
}

var errCompared = errors.New("the buckets are being compared")
