package standby

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// FollowerOptions describe a node of the standby site.
type FollowerOptions struct {
	State func() catalog.State
	// Nodes returns the nodes that share the volumes.
	Nodes  func() []uuid.UUID
	Engine *cache.Engine
	// Follow is Engine.Follow, unless the volume is being added to this site.
	Follow func(context.Context, cache.VolumeConfig) (*cache.Follower, error)
	// Open returns a read-only bucket, which the follower closes.
	Open func(ctx context.Context, url string) (objectstore.Bucket, error)
	// OpenWritable opens a bucket without a request. The follower closes it, and changes nothing there.
	OpenWritable func(context.Context, *catalog.Mirror) (objectstore.Bucket, error)
	// SingleWriter reports whether this site accepts a bucket without conditional writes.
	SingleWriter func(url string) bool
	// Revoke is called with the newest configuration after each poll that has read it, and
	// again after an error. Calls may overlap.
	Revoke func(url string, site *Site) error
	Keys   *volumelog.KeyRing
	Event  func(severity, kind string, volume uuid.UUID, text string)
}

// Follower keeps one node's share of the volumes current while the site's role is catalog.Following.
type Follower struct {
	opt FollowerOptions

	current atomic.Pointer[session] // nil unless the site follows

	turn  chan struct{} // a lock, held while a session begins or ends; guards what follows
	term  *jobs.Term    // nil before Schedule and after the term
	swept bool          // the cleanup has been asked to drop all followed volumes

	cleanup jobs.Task
}

// NewFollower returns a follower that does nothing until Schedule.
func NewFollower(o FollowerOptions) *Follower { return &Follower{opt: o, turn: make(chan struct{}, 1)} }

// Schedule follows the site's role for the rest of the term.
func (f *Follower) Schedule(term *jobs.Term) {
	setTerm := func(t *jobs.Term) {
		f.turn <- struct{}{}
		f.term = t
		<-f.turn
		f.Apply()
	}
	term.Defer(func() { setTerm(nil) })
	term.Add(&f.cleanup, jobs.Job{Name: "standby-cleanup", Run: f.dropUnfollowed})
	term.Tick(interval, func(context.Context) { f.Apply() })
	setTerm(term)
}

// Apply starts or ends following, as the catalogue says. No volume is followed when it returns,
// unless the role is catalog.Following. A promotion finds the saved maps.
func (f *Follower) Apply() {
	f.turn <- struct{}{}
	defer func() { <-f.turn }()
	state := f.opt.State()
	role := state.Standby
	following := role.Role == catalog.Following && f.term != nil
	if s := f.current.Load(); s != nil && (!following || s.url != role.URL) {
		f.current.Store(nil)
		s.term.End()
	}
	switch {
	case following && f.current.Load() == nil:
		f.current.Store(newSession(f, role.URL))
		f.swept = false
	case !following && !f.swept && role.Role != catalog.Promoting && role != (catalog.Standby{}):
		f.swept = true
		f.cleanup.Raise()
	}
}

// dropUnfollowed deletes the saved maps that neither this node's share nor a promotion needs.
func (f *Follower) dropUnfollowed(ctx context.Context) error {
	drop := func(share map[uuid.UUID]*volume) error {
		state := f.opt.State()
		return f.opt.Engine.DropFollowed(func(id uuid.UUID) bool { return share[id] != nil || state.VolumeByID(id) != nil })
	}
	if s := f.current.Load(); s != nil {
		return s.betweenPolls(ctx, func(context.Context) error {
			if !s.shared {
				return nil // assign asks again
			}
			return drop(s.volumes)
		})
	}
	f.turn <- struct{}{}
	defer func() { <-f.turn }()
	if role := f.opt.State().Standby.Role; !f.swept || role == catalog.Following || role == catalog.Promoting {
		f.swept = false // Apply asks again
		return nil
	}
	return drop(nil)
}

// Poll reads the active site's newest records now. Status reports a failure.
func (f *Follower) Poll(ctx context.Context) {
	f.Apply()
	if s := f.current.Load(); s != nil {
		s.pollNow(ctx)
	}
}

// StillWriting reports whether the followed site goes on reporting writes. A site that has just failed
// has a recent report too, so it waits for later ones. It returns at once if the site is idle or silent.
func (f *Follower) StillWriting(ctx context.Context) bool {
	f.Poll(ctx)
	s, began := f.current.Load(), time.Now()
	for s != nil {
		s.mu.Lock()
		busy, handedOver := s.busy, s.site != nil && s.site.HandedOver
		s.mu.Unlock()
		if busy.Sub(began) > interval { // an earlier report may have been in flight
			return true
		}
		if handedOver || time.Since(busy) >= busyFor || backoff.Sleep(ctx, interval/8) != nil {
			break
		}
		s.pollNow(ctx)
	}
	return false
}

// NodeOf returns the node that follows a volume. Few volumes move when the nodes change.
func NodeOf(volume uuid.UUID, nodes []uuid.UUID) (best uuid.UUID) {
	var highest [sha256.Size]byte
	for _, node := range nodes {
		if score := sha256.Sum256(append(volume[:], node[:]...)); bytes.Compare(score[:], highest[:]) > 0 {
			best, highest = node, score
		}
	}
	return best
}

// session follows one bucket.
type session struct {
	opt   *FollowerOptions
	url   string
	began time.Time
	term  *jobs.Term

	polls, access, revocations jobs.Task
	cleanup                    *jobs.Task

	catching, warming chan struct{} // slots

	// Only poll changes these.
	bucket    objectstore.Bucket
	configKey volumelog.SiteKey
	shared    bool // volumes is this node's share
	feeds     map[string]*received[feed]
	hot       map[string]*received[hotSets]

	mu         sync.Mutex // guards what follows, and the fields of each volume
	site       *Site
	reported   time.Time // of the newest feed, on this node's clock
	changed    time.Time // when a volume last had news
	busy       time.Time // of the newest feed that shows writes
	configured time.Time // when site was read
	volumes    map[uuid.UUID]*volume
}

// received is the newest record of one node of the active site.
type received[T any] struct {
	key    volumelog.SiteKey
	at     time.Time // when it was written, on this node's clock
	record T
}

func newSession(f *Follower, url string) *session {
	s := &session{
		opt: &f.opt, url: url, began: time.Now(), term: f.term.For(jobs.Subject{Bucket: url}), cleanup: &f.cleanup,
		catching: make(chan struct{}, 16), warming: make(chan struct{}, 8),
		feeds: map[string]*received[feed]{}, hot: map[string]*received[hotSets]{}, volumes: map[uuid.UUID]*volume{},
	}
	s.term.Defer(s.close)
	s.term.Add(&s.revocations, jobs.Job{Name: "standby-revocations", Run: s.revoke})
	s.term.Add(&s.polls, paced("standby-poll", 0, s.poll, func(error) time.Duration { return s.pause() }))
	s.scheduleAccess()
	return s
}

// paced returns a job that chooses the pause after each run.
func paced(name jobs.Name, first time.Duration, run func(context.Context) error, pause func(error) time.Duration) jobs.Job {
	due := time.Now().Add(first)
	return jobs.Job{Name: name, Period: idlePoll, MaxRetry: interval, Next: func(time.Time) time.Time { return due }, Run: func(ctx context.Context) error {
		err := run(ctx)
		due = time.Now().Add(pause(err))
		return err
	}}
}

func (s *session) pause() time.Duration {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.changed) < heartbeat {
		return interval
	}
	return idlePoll
}

// close saves the maps. It runs when all jobs have ended.
func (s *session) close() {
	fleet.ForAll(slices.Collect(maps.Values(s.volumes)), len(s.volumes), func(_ int, v *volume) {
		if v.follower != nil {
			v.follower.Close()
		}
	})
	if s.bucket != nil {
		_ = s.bucket.Close() // it only frees connections
	}
}

// betweenPolls calls f in place of a poll, unless the session ends first.
func (s *session) betweenPolls(ctx context.Context, f func(context.Context) error) error {
	return s.polls.Do(ctx, func() error {
		if s.polls.Status().Name == "" {
			return jobs.Wait(context.Canceled)
		}
		return nil
	}, f)
}

func (s *session) pollNow(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 2*requestWait) // a running poll comes first
	defer cancel()
	_ = s.betweenPolls(ctx, func(ctx context.Context) error { // Status reports a failure
		if err := s.poll(ctx); ctx.Err() == nil {
			return s.polls.Record(err)
		}
		return nil
	})
}

func (s *session) poll(caller context.Context) error {
	ctx, cancel := context.WithTimeout(caller, requestWait)
	defer cancel()
	err := s.read(ctx)
	if errors.Is(err, objectstore.ErrNotFound) { // replaced since the listing
		err = s.read(ctx)
	}
	if caller.Err() == nil {
		s.assign()
	}
	return err
}

func (s *session) revoke(context.Context) error {
	s.mu.Lock()
	site := s.site
	s.mu.Unlock()
	return s.opt.Revoke(s.url, site)
}

// read makes one listing, and fetches the records that are new.
func (s *session) read(ctx context.Context) (err error) {
	if s.bucket == nil {
		if s.bucket, err = s.opt.Open(ctx, s.url); err != nil {
			return err
		}
	}
	l, err := list(ctx, s.bucket)
	if err != nil {
		return err
	}
	site := s.site
	if key := l.newest(configName); site == nil || key != s.configKey || l.newest(claimName).Term > site.Claimed {
		if site, err = l.site(ctx, s.bucket, s.opt.Keys); err != nil {
			return err
		}
		s.mu.Lock()
		s.site, s.configKey, s.configured = site, key, time.Now()
		s.mu.Unlock()
	}
	_ = s.revocations.Record(s.revoke(ctx)) // its job retries
	defer s.noteWrites(maps.Clone(s.feeds))
	return errors.Join(
		receive(ctx, s, l.ofNodes(feedPrefix, site.Term), s.feeds, func(f feed) time.Time { return f.Time }),
		receive(ctx, s, l.ofNodes(hotPrefix, site.Term), s.hot, func(hotSets) time.Time { return time.Now() }))
}

// noteWrites advances s.busy for each new feed that shows writes. A node's first feed counts if it has dirty data.
func (s *session) noteWrites(before map[string]*received[feed]) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for name, r := range s.feeds {
		was := before[name]
		if was == r || !r.at.After(s.busy) {
			continue
		}
		for id, p := range r.record.Volumes {
			if p.DirtyBytes > 0 || was != nil && p.writes() != was.record.Volumes[id].writes() {
				s.busy = r.at
			}
		}
	}
}

// receive brings the records in has up to the listed keys. It trusts the other site's clock only
// for the age of a node's first record.
func receive[T any](ctx context.Context, s *session, listed map[string]volumelog.SiteKey, has map[string]*received[T], written func(T) time.Time) (failed error) {
	maps.DeleteFunc(has, func(name string, _ *received[T]) bool { return listed[name].Term == 0 })
	for name, key := range listed {
		if was := has[name]; was == nil || was.key != key {
			r := &received[T]{key: key, at: time.Now()}
			if err := key.Read(ctx, s.bucket, &r.record, s.opt.Keys); err != nil {
				failed = cmp.Or(failed, err)
				continue
			}
			if was == nil {
				r.at = r.at.Add(-max(0, r.at.Sub(written(r.record))))
			}
			has[name] = r
		}
	}
	return failed
}

// assign starts and stops the volumes of this node's share, and passes the news on to them.
func (s *session) assign() {
	if s.site == nil {
		return
	}
	state, nodes, share := s.opt.State(), s.opt.Nodes(), map[uuid.UUID]bool{}
	s.mu.Lock()
	for _, r := range s.feeds {
		if r.at.After(s.reported) {
			s.reported = r.at
		}
	}
	for _, x := range s.site.Volumes {
		if NodeOf(x.ID, nodes) != state.Node || state.VolumeByID(x.ID) != nil {
			continue
		}
		if share[x.ID] = true; s.volumes[x.ID] == nil {
			s.volumes[x.ID] = s.start(x)
		}
		n := s.newsOf(x.ID)
		if x.HasReceipt() {
			n.Stored, n.Trouble = x.Receipt.LSN, ""
		}
		if s.volumes[x.ID].hear(x.Name, n) {
			s.changed = time.Now()
		}
	}
	var left []*volume
	for id, v := range s.volumes {
		if !share[id] {
			left = append(left, v)
			delete(s.volumes, id)
		}
	}
	if !s.shared && slices.Contains(nodes, state.Node) { // the share may have changed while this node was down
		s.shared = true
		s.cleanup.Raise()
	}
	s.mu.Unlock()
	for _, v := range left {
		if v.term.End(); v.follower != nil && v.follower.Drop() != nil {
			s.cleanup.Raise()
		}
	}
}

// newsOf takes the report of a volume's newest owner. A node that has died leaves its last one behind.
func (s *session) newsOf(id uuid.UUID) (n news) {
	for name, r := range s.feeds {
		if p, ok := r.record.Volumes[id]; ok && (n.at.IsZero() || p.Epoch > n.Epoch) {
			n = news{progress: p, at: r.at}
			if hot := s.hot[hotPrefix+name[len(feedPrefix):]]; hot != nil {
				n.hot = hot.record[id]
			}
		}
	}
	return n
}
