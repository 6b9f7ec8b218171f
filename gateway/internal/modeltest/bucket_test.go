package modeltest

import (
	"bytes"
	"context"
	"hash/crc32"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/internal/replay"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// store is the bucket. It checks every PUT and DELETE that is sent, and delivers some of them late.
type store struct {
	*objectstore.Mem
	w    *world
	seed uint64

	mu       sync.Mutex // guards the rest, and the links' fields
	rng      *rand.Rand
	reliable bool
	outage   time.Time // its end
	late     []func()
	deleted  map[string]bool   // keys for which a DELETE was sent
	bridged  []string          // keys for which a mirror has sent a temporary fence
	salts    map[string]uint32 // checksum of the object that used each salt
}

func (w *world) newStore(rng *rand.Rand) *store {
	return &store{Mem: objectstore.NewMem(), w: w, seed: rng.Uint64(), rng: rng, deleted: map[string]bool{}, salts: map[string]uint32{}}
}

// link is one process's connection to the store.
type link struct {
	*store
	name     string
	fetching chan struct{} // tells a waiting receiver that a ranged GET has begun
	// switches publishes a new store, which is set while all goroutines wait. A request loads it at
	// its start and after its delay, because a timer alone does not order it after the change.
	switches atomic.Int32

	dead       bool
	trigger    string
	countdown  int // matching requests until the stall begins
	stall      time.Duration
	stallUntil time.Time
}

// stallAfter lets some more requests through whose verb or key contains trigger. From the next of
// those on, it holds all requests for d.
func (l *link) stallAfter(requests int, trigger string, d time.Duration) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.countdown, l.trigger, l.stall = requests+1, trigger, d
}

func (l *link) cut() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.dead = true
}

// draw hashes a request and its time, so the order of other requests does not change the result.
func (l *link) draw(request ...any) uint64 {
	return replay.Draw(l.seed, l.name, time.Now().UnixNano(), request)
}

func (l *link) fault(percent uint64, request ...any) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return !l.reliable && l.draw(request...)%100 < percent
}

// travel delays a request, and sometimes fails it.
func (l *link) travel(ctx context.Context, verb, key string, detail ...any) error {
	l.switches.Load()
	what := []any{key, detail}
	limit := 10 * time.Millisecond
	if l.fault(1, "slow", verb, what) {
		limit = time.Second
	}
	l.mu.Lock()
	if verb == l.trigger || strings.Contains(key, l.trigger) {
		if l.countdown--; l.countdown == 0 {
			l.stallUntil = time.Now().Add(l.stall)
		}
	}
	delay, dead := max(0, time.Until(l.stallUntil))+time.Duration(1+l.draw("delay", verb, what)%uint64(limit)), l.dead || time.Now().Before(l.outage)
	l.mu.Unlock()
	err := backoff.Sleep(ctx, delay)
	if l.switches.Load(); err != nil {
		return err
	}
	if dead || l.fault(1, "refused", verb, what) {
		return objectstore.ErrTransient
	}
	return nil
}

// mutate applies a change now, later or both, and may lose the reply.
func (l *link) mutate(ctx context.Context, verb string, what any, apply func() error) error {
	if l.store == l.w.mirror {
		apply = l.w.checkedInMirror(verb, what, apply)
	}
	err := l.travel(ctx, verb, "", what)
	if err != nil && !l.down() || l.fault(8, "late", verb, what) {
		l.mu.Lock()
		l.late = append(l.late, func() {
			l.w.tracef("  late %s %v: %v", verb, what, apply())
			l.w.count("late " + verb)
		})
		l.mu.Unlock()
	}
	if err == nil {
		err = apply()
		l.w.tracef("  %s %s %v: %v", l.name, verb, what, err)
		if !l.fault(2, "unanswered", verb, what) {
			return err
		}
	}
	if ctx.Err() != nil {
		return ctx.Err()
	}
	return objectstore.ErrUnknown
}

// deliverLate applies a share of the delayed requests, in any order.
func (s *store) deliverLate(percent int) {
	s.mu.Lock()
	s.rng.Shuffle(len(s.late), func(i, j int) { s.late[i], s.late[j] = s.late[j], s.late[i] })
	n := (len(s.late)*percent + 99) / 100
	due := s.late[:n]
	s.late = s.late[n:]
	s.mu.Unlock()
	for _, apply := range due {
		apply()
	}
}

// failFor refuses all requests for a while.
func (s *store) failFor(d time.Duration) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outage = time.Now().Add(d)
}

func (s *store) down() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return time.Now().Before(s.outage)
}

// heal ends the faults.
func (s *store) heal() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.reliable, s.outage = true, time.Time{}
}

func (l *link) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	l.switches.Load()
	body = bytes.Clone(body)
	what := []any{key}
	h, _ := volumelog.DecodeHeader(body)
	if h != nil {
		l.checkPut(key, h, body)
		what = append(what, h.Kind, h.FirstLSN, h.LastLSN)
	} else if m, _ := volumelog.DecodeManifest(body); m != nil {
		l.checkManifest(key, m)
	}
	return l.mutate(ctx, "PUT", what, func() error {
		err := l.Mem.PutIfAbsent(context.Background(), key, body)
		l.mu.Lock()
		defer l.mu.Unlock()
		if err == nil && h != nil && l.deleted[key] {
			l.w.count(h.Kind.String() + " on a collected key")
		}
		return err
	})
}

func (s *store) checkPut(key string, h *volumelog.Header, body []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if h.Format >= volumelog.Format3 && s.w.level.Load() < 3 {
		s.w.errorf("O8: %s has format 3 before the upgrade", key)
	}
	if strings.Contains(key, ".") {
		s.needsLevel4(key, "thinned object")
	}
	if temporaryFence(h) {
		s.bridged = append(s.bridged, key)
	}
	if h.Sources != nil {
		s.w.count("relocation")
	}
	if h.PayloadBytes == 0 {
		return
	}
	if len(h.FrameLengths) > 0 {
		s.w.count("compressed object")
	}
	if !s.w.encrypt {
		return
	}
	s.w.count("encrypted object")
	if bytes.Contains(body, []byte(marker)) {
		s.w.errorf("%s contains plaintext", key)
	}
	// Positions recur in copies of a bucket, so the salt alone must be unique.
	salt, sum := string(h.Salt[:]), crc32.ChecksumIEEE(body)
	if other, used := s.salts[salt]; used && other != sum {
		s.w.errorf("O7: %s reuses a salt for different bytes", key)
	}
	s.salts[salt] = sum
}

func temporaryFence(h *volumelog.Header) bool {
	return h != nil && h.Kind == volumelog.KindFence && h.Writer.Node == h.Writer.Nonce
}

// explainsGap reports whether a temporary fence is to blame for a gap in a history. It is still in
// place, or its late DELETE has removed the missing object.
func (s *store) explainsGap(v *volume, refusal string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.ContainsFunc(s.bridged, func(key string) bool {
		return strings.Contains(refusal, key) || strings.Contains(key, v.config.ID.String()) && temporaryFence(s.header(key))
	})
}

func (s *store) checkManifest(key string, m *volumelog.Manifest) {
	if m.Layered {
		s.needsLevel4(key, "layered map")
	}
	if m.Summed {
		if s.w.count("summed map"); s.w.level.Load() < 5 {
			s.w.errorf("O8: %s is summed before the upgrade", key)
		}
	}
	if len(m.Layers) > 0 && m.Layers[0].Position != m.Position {
		s.w.count("shared layer")
	}
	if len(m.Layers) > 0 && m.Layers[0].Volume != m.Volume {
		s.w.count("layer of an ancestor")
	}
}

func (s *store) needsLevel4(key, what string) {
	if s.w.count(what); s.w.level.Load() < 4 {
		s.w.errorf("O8: %s is a %s before the upgrade", key, what)
	}
}

func (l *link) Delete(ctx context.Context, keys ...string) error {
	l.switches.Load()
	keys = slices.Clone(keys)
	for _, key := range keys {
		l.checkDelete(key)
	}
	if len(keys) > 1 && l.fault(3, "partial", keys) { // a failed batch may delete any subset
		_ = l.Delete(ctx, keys[len(keys)/2:]...)
		return objectstore.ErrUnknown
	}
	return l.mutate(ctx, "DELETE", keys, func() error { return l.Mem.Delete(context.Background(), keys...) })
}

func (s *store) checkDelete(key string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	prefix, _, inLog := strings.Cut(key, "/log/")
	if !inLog || s.deleted[key] {
		return
	}
	s.deleted[key] = true
	h := s.header(key)
	_, err := s.Mem.Head(context.Background(), prefix+"/tombstone")
	switch purged := err == nil; {
	case s == s.w.mirror: // it also deletes its temporary fences; restores show that it keeps enough
		if h != nil && h.Kind == volumelog.KindData {
			s.w.count("object deleted from the mirror")
		}
	case h == nil:
		s.w.errorf("O4: DELETE of %s, which never held data", key)
	case h.Kind == volumelog.KindFence, h.Kind == volumelog.KindOpen && !purged:
		s.w.errorf("O4: DELETE of the %v object %s", h.Kind, key)
	case purged:
	case s.w.level.Load() < 3:
		s.w.errorf("O8: DELETE of %s before the upgrade", key)
	case h.Format < volumelog.Format3:
		s.w.count("collected format 2 object")
	default:
		s.w.count("collected object")
	}
}

// header returns nil unless key holds a log object.
func (s *store) header(key string) *volumelog.Header {
	body, _ := s.Mem.Get(context.Background(), key, 1<<30)
	h, _ := volumelog.DecodeHeader(body)
	return h
}

func (l *link) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if err := l.travel(ctx, "GET", key); err != nil {
		return nil, err
	}
	body, err := l.Mem.Get(ctx, key, limit)
	l.w.tracef("  %s GET %s: %v", l.name, key, err == nil)
	return body, err
}

func (l *link) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	l.switches.Load()
	select {
	case l.fetching <- struct{}{}:
	default:
	}
	if err := l.travel(ctx, "GET", key); err != nil {
		return 0, err
	}
	n, err := l.Mem.GetRange(ctx, key, off, into)
	l.w.tracef("  %s GET %s at %d: %v", l.name, key, off, err == nil)
	if off > 0 && n == 0 {
		l.w.count("read of collected data")
	}
	return n, err
}

func (l *link) Head(ctx context.Context, key string) (objectstore.Info, error) {
	if err := l.travel(ctx, "GET", key); err != nil {
		return objectstore.Info{}, err
	}
	return l.Mem.Head(ctx, key)
}

func (l *link) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	if err := l.travel(ctx, "LIST", prefix); err != nil {
		return nil, err
	}
	l.w.tracef("  %s LIST %s", l.name, prefix)
	return l.Mem.List(ctx, prefix, after, limit)
}
