package testsite

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

// RoundTrip is the longest latency of a bucket.
const RoundTrip = 30 * time.Millisecond

// SimBucket is a bucket that all sites reach under one URL.
type SimBucket struct {
	W         *SimWorld
	Name, URL string
	Store     objectstore.Bucket
	// IgnoresConditions makes a put replace an existing object, as Ceph does with versioning.
	IgnoresConditions atomic.Bool
	// Proofs counts the puts of objectstore.ProofKey, and ProofVersions those that were stored.
	Proofs, ProofVersions atomic.Int64

	onlyLink *SimLink   // if set, all sites share it
	mu       sync.Mutex // makes a backup or a rollback atomic for the sites
}

func (w *SimWorld) NewBucket(name string) *SimBucket {
	location, err := objectstore.ParseURL("s3://sim-" + name + "?endpoint=https://127.63.0.1:23443")
	NoError(w.T, err)
	b := &SimBucket{W: w, Name: name, URL: location.String(), Store: objectstore.NewMem()}
	w.buckets.Store(b.URL, b)
	return b
}

// Raw returns the store without latency, faults or tracing.
func (b *SimBucket) Raw() objectstore.Bucket { return b.Store }

// SimBackup holds the objects of a bucket by key.
type SimBackup map[string][]byte

func (b *SimBucket) Backup() SimBackup {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Objects()
}

func (b *SimBucket) Objects() SimBackup {
	t, all := b.W.T, SimBackup{}
	for after := ""; ; {
		page, err := b.Store.List(t.Context(), "", after, 1000)
		NoError(t, err)
		if len(page) == 0 {
			delete(all, objectstore.ProofKey) // any site creates it, at a time of its own
			return all
		}
		for _, o := range page {
			all[o.Key], err = b.Store.Get(t.Context(), o.Key, o.Size+1)
			NoError(t, err)
			after = o.Key
		}
	}
}

// RollBack replaces the contents with a backup of any bucket. Unchanged objects keep their dates.
func (b *SimBucket) RollBack(to SimBackup) {
	b.mu.Lock()
	defer b.mu.Unlock()
	t, now := b.W.T, b.Objects()
	for key, body := range now {
		if old, ok := to[key]; !ok || string(old) != string(body) {
			NoError(t, b.Store.Delete(t.Context(), key))
			delete(now, key)
		}
	}
	for key, body := range to {
		if _, ok := now[key]; !ok {
			NoError(t, b.Store.PutIfAbsent(t.Context(), key, body))
		}
	}
}

// SimLink is the path from one site to one bucket.
type SimLink struct {
	Target   *SimBucket
	Requests atomic.Int64
	Changes  atomic.Int64 // puts and deletions that reached the bucket, but for proofs
	Uploads  sync.Map     // from a volume's UUID to the time of the last put of one of its objects

	mu     sync.Mutex
	faults linkFaults
}

type linkFaults struct {
	cuts      []string
	rate      float64
	intercept func(op objectstore.Op, key string) error
}

func (s *WorldSite) Link(b *SimBucket) *SimLink {
	if b.onlyLink != nil {
		return b.onlyLink
	}
	l, _ := s.links.LoadOrStore(b, &SimLink{Target: b})
	return l.(*SimLink)
}

func (l *SimLink) Locked(f func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	f()
}

// Cut fails the requests whose key or prefix contains part.
func (l *SimLink) Cut(part string) { l.Locked(func() { l.faults.cuts = append(l.faults.cuts, part) }) }

// Flaky fails a share of the requests. Half of those take effect and lose their reply.
func (l *SimLink) Flaky(rate float64) { l.Locked(func() { l.faults.rate = rate }) }

// Intercept calls f before each request, which fails with its error. f may sleep or crash a node.
func (l *SimLink) Intercept(f func(op objectstore.Op, key string) error) {
	l.Locked(func() { l.faults.intercept = f })
}

// Heal undoes cut, flaky and intercept.
func (l *SimLink) Heal() { l.Locked(func() { l.faults = linkFaults{} }) }

func (f linkFaults) refuse(op objectstore.Op, keys []string) error {
	for _, key := range keys {
		if f.intercept != nil {
			if err := f.intercept(op, key); err != nil {
				return err
			}
		}
		if slices.ContainsFunc(f.cuts, func(part string) bool { return strings.Contains(key, part) }) {
			return ErrSimOutage
		}
	}
	return nil
}

var ErrSimOutage = fmt.Errorf("%w: simulated outage", objectstore.ErrTransient)

// SimStore is a bucket as one process has opened it.
type SimStore struct {
	*SimLink
	Process *simProcess
	options *objectstore.Options
}

func (s SimStore) deniesKey(op objectstore.Op) bool {
	key, id := s.options.Credentials, ""
	if key == nil && s.options.Keys != nil {
		key = s.options.Keys.S3Key()
	}
	if key != nil {
		id = key.AccessKeyID
	}
	denies := s.Target.W.DeniesKey.Load()
	return id == WrongS3Key || denies != nil && (*denies)(id, s, op)
}

func (p *simProcess) openBucket(_ context.Context, url string, o objectstore.Options) (objectstore.Bucket, error) {
	location, err := objectstore.ParseURL(url)
	if err != nil {
		return nil, err
	}
	b, ok := p.Node.Site.W.buckets.Load(location.String())
	if !ok {
		return nil, fmt.Errorf("%w: no simulated bucket has the URL %s", objectstore.ErrInvalid, url)
	}
	store := SimStore{p.Node.Site.Link(b.(*SimBucket)), p, &o}
	if locker, ok := store.Target.Store.(objectstore.Locker); ok {
		return struct {
			SimStore
			objectstore.Locker
		}{store, locker}, nil
	}
	return store, nil
}

// request applies a request halfway through its round trip. Its delay and its fate are a hash of
// the seed, the request and the time.
func (s SimStore) request(ctx context.Context, op objectstore.Op, apply func(objectstore.Bucket) error, keys ...string) (err error) {
	w, name := s.Target.W, s.Process.Node.Name+" "+s.Target.Name+" "+string(op)+" "+strings.Join(keys, " ")
	hash := w.Draw(name, int64(time.Since(w.Began)))
	oneWay, chance := RoundTrip/2-time.Duration(hash%uint64(time.Millisecond)), float64(hash)/math.MaxUint64
	if err := backoff.Sleep(ctx, oneWay); err != nil {
		return fmt.Errorf("%w: %w", objectstore.ErrTransient, err)
	}
	sleepUntil(&s.Process.Node.pauseEnd)
	if s.Process.dead.Load() {
		return ErrSimOutage
	}
	if fault := s.Process.Node.BucketFault.Load(); fault != nil {
		if err := (*fault)(ctx, op); err != nil {
			return err
		}
	}
	if s.deniesKey(op) {
		return objectstore.ErrDenied
	}
	s.Requests.Add(1)
	var faults linkFaults
	s.Locked(func() { faults = s.faults })
	lost := ErrSimOutage
	if op == objectstore.OpPut {
		lost = objectstore.ErrUnknown
	}
	switch err = faults.refuse(op, keys); {
	case err != nil:
	case s.Process.dead.Load(), chance < faults.rate/2:
		err = lost
	default:
		changes := op == objectstore.OpPut || op == objectstore.OpDelete
		if changes && !slices.Contains(keys, objectstore.ProofKey) {
			s.Changes.Add(1)
		}
		s.Target.mu.Lock()
		err = apply(s.Target.Store)
		s.Target.mu.Unlock()
		if chance < faults.rate {
			err = fmt.Errorf("%w: the reply was lost", lost)
		}
	}
	w.Tracef("%s: %v", name, err)
	if err := backoff.Sleep(ctx, oneWay); err != nil {
		return fmt.Errorf("%w: %w", lost, err)
	}
	return err
}

// simQuery is request for a read. A failed one returns no result.
func simQuery[T any](ctx context.Context, s SimStore, op objectstore.Op, key string, read func(objectstore.Bucket) (T, error)) (T, error) {
	var result, none T
	if err := s.request(ctx, op, func(b objectstore.Bucket) (err error) {
		result, err = read(b)
		return err
	}, key); err != nil {
		return none, err
	}
	return result, nil
}

func (s SimStore) URL() string { return s.Target.URL }

func (s SimStore) Close() error { return nil }

func (s SimStore) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.HasPrefix(key, "probe/") && strings.HasSuffix(key, "/large") {
		body = nil // it is costly to copy, and never read
	}
	if err := s.Process.Node.Site.Internet.Up.carry(ctx, len(body)); err != nil {
		return err
	}
	return s.request(ctx, objectstore.OpPut, func(b objectstore.Bucket) error {
		if s.Target.IgnoresConditions.Load() {
			_ = b.Delete(ctx, key) // if it fails, so does the put
		}
		err := b.PutIfAbsent(ctx, key, body)
		if key == objectstore.ProofKey {
			s.Target.Proofs.Add(1)
			s.Target.ProofVersions.Add(Either[int64](err == nil, 1, 0))
		}
		if rest, ok := strings.CutPrefix(key, "volumes/"); ok && err == nil {
			id, _, _ := strings.Cut(rest, "/")
			s.Uploads.Store(id, time.Now())
		}
		return err
	}, key)
}

func (s SimStore) Delete(ctx context.Context, keys ...string) error {
	return s.request(ctx, objectstore.OpDelete, func(b objectstore.Bucket) error { return b.Delete(ctx, keys...) }, keys...)
}

func (s SimStore) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := simQuery(ctx, s, objectstore.OpGet, key, func(b objectstore.Bucket) ([]byte, error) { return b.Get(ctx, key, limit) })
	if lost := s.Process.Node.Site.Internet.Down.carry(ctx, len(body)); lost != nil {
		return nil, lost
	}
	return body, err
}

func (s SimStore) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := simQuery(ctx, s, objectstore.OpGetRange, key, func(b objectstore.Bucket) (int, error) { return b.GetRange(ctx, key, off, into) })
	if lost := s.Process.Node.Site.Internet.Down.carry(ctx, n); lost != nil {
		return 0, lost
	}
	return n, err
}

func (s SimStore) Head(ctx context.Context, key string) (objectstore.Info, error) {
	return simQuery(ctx, s, objectstore.OpHead, key, func(b objectstore.Bucket) (objectstore.Info, error) { return b.Head(ctx, key) })
}

func (s SimStore) List(ctx context.Context, prefix, after string, max int) ([]objectstore.Info, error) {
	return simQuery(ctx, s, objectstore.OpList, prefix, func(b objectstore.Bucket) ([]objectstore.Info, error) { return b.List(ctx, prefix, after, max) })
}

// Unwrap lets a gateway reach the locks of a simulated bucket.
func (s SimStore) Unwrap() objectstore.Bucket { return s.Target.Store }
