package mirror

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// maxDoubts bounds the failed puts that are remembered. Beyond it, all volumes are compared anew.
const maxDoubts = 1 << 14

const lookupTimeout = 10 * time.Second

// Tap returns b with its changes passed on to the mirrors of its URL, including later ones. Every change
// that the node makes to a volume must go through a tap. Only the cancellation of a clone waits for
// the mirrors, because the tap refuses it for a clone that has existed.
func (s *Set) Tap(b objectstore.Bucket) objectstore.Bucket { return &tap{b, s} }

type tap struct {
	objectstore.Bucket
	set *Set
}

func (t *tap) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if id := volumelog.WorkingSetOf(key); id != uuid.Nil {
		defer t.set.noteWorkingSets(t.URL(), id) // a put that fails may have stored it too
	}
	k := volumelog.ParseKey(key)
	if k == (volumelog.Key{}) {
		return t.Bucket.PutIfAbsent(ctx, key, body)
	}
	at := location{t.URL(), key}
	if volumelog.CancelsClone(ctx) && t.set.mayExist(ctx, at.url, k.Volume) {
		return volumelog.ErrCloneMayExist
	}
	if k.Tombstone {
		for _, m := range t.set.of(at.url) {
			if err := m.recordPurge(ctx, k.Volume); err != nil {
				return err
			}
		}
		return t.Bucket.PutIfAbsent(ctx, key, body)
	}
	if !k.Log.IsZero() {
		defer t.set.link.watch()()
	}
	before := t.set.begin(at, k)
	err := t.Bucket.PutIfAbsent(ctx, key, body)
	if err == nil {
		t.set.stored(ctx, at, k, body, before)
	}
	t.set.end(at, err)
	return err
}

// mayExist reports whether a volume that a bucket lacks is listed, or may be in a mirror.
func (s *Set) mayExist(ctx context.Context, url string, id uuid.UUID) bool {
	ctx, cancel := context.WithTimeout(asMirror(ctx), lookupTimeout)
	defer cancel()
	return s.opt.Listed(id) || slices.ContainsFunc(s.of(url), func(m *Mirror) bool {
		if m.Err() != nil {
			return true
		}
		found, err := volumelog.HasCopy(ctx, m.To, id)
		return found || err != nil
	})
}

// GetRange is how a writer decides a failed put. If it finds the object, it relies on it from then on.
func (t *tap) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := t.Bucket.GetRange(ctx, key, off, into)
	if err == nil && off == 0 {
		at := location{t.URL(), key}
		if _, doubted := t.set.uncertain.Load(at); doubted {
			t.set.stored(ctx, at, volumelog.ParseKey(key), nil, nil)
			t.set.uncertain.Delete(at)
		}
	}
	return n, err
}

func (t *tap) Delete(ctx context.Context, keys ...string) error {
	mirrors := t.set.of(t.URL())
	for _, m := range mirrors {
		m.recordDeletion(ctx, keys)
	}
	err := t.Bucket.Delete(ctx, keys...)
	for _, m := range mirrors {
		_ = m.flushRecords(ctx) // a full store has room now; a job retries
	}
	return err
}

// begin notes a put, and returns how many uploads each of its streams has seen end by now.
func (s *Set) begin(at location, k volumelog.Key) (before map[*stream]uint64) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sending[at]++
	for _, m := range s.mirrors {
		if st := m.streams[k.Volume]; st != nil && m.source == at.url {
			if before == nil {
				before = map[*stream]uint64{}
			}
			before[st] = st.uploads
		}
	}
	return before
}

func (s *Set) end(at location, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.sending[at]--; s.sending[at] == 0 {
		delete(s.sending, at)
	}
	if err == nil {
		s.uncertain.Delete(at)
		return
	}
	if _, known := s.uncertain.Load(at); known || len(s.mirrors) == 0 {
		return
	}
	if s.doubts++; s.doubts > maxDoubts {
		s.doubts = 0
		s.uncertain.Clear()
		for _, m := range s.mirrors {
			for _, st := range m.streams {
				st.resyncLocked()
			}
		}
	}
	s.uncertain.Store(at, nil)
}

// inFlightLocked reports whether the tap will yet report an object, if it exists.
func (s *Set) inFlightLocked(at location) bool {
	_, doubted := s.uncertain.Load(at)
	return doubted || s.sending[at] > 0
}

// stored queues an object that the source now has. body is nil if it is not at hand.
func (s *Set) stored(ctx context.Context, at location, k volumelog.Key, body []byte, before map[*stream]uint64) {
	var kept []byte
	var sum uint32
	for _, m := range s.of(at.url) {
		s.mu.Lock()
		keep := m.streams[k.Volume] != nil && m.canKeepLocked(int64(len(body)))
		s.mu.Unlock()
		if keep && kept == nil {
			kept, sum = slices.Clone(body), objectstore.ChecksumOf(ctx, body)
		}
		s.mu.Lock()
		if st := m.streams[k.Volume]; st != nil {
			u := &upload{key: at.key, log: k.Log, size: int64(len(body)), after: st.uploads}
			if after, known := before[st]; known {
				u.after = after
			}
			if m.canKeepLocked(u.size) {
				u.body, u.crc32c = kept, sum
			}
			st.addLocked(u)
		}
		if k.Deletion {
			m.orphans[k.Volume] = true
			m.tasks.orphans.Raise()
		}
		if m.streams[k.Volume] == nil && !k.Log.IsZero() && k.Log.Seq <= 1 {
			m.tasks.poll.Raise()
		}
		s.mu.Unlock()
	}
}
