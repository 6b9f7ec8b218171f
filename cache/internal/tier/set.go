package tier

import (
	"bytes"
	"context"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/internal/workingset"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/transfer"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// setLevel is the format level from which working sets are stored in the bucket.
const setLevel = 7

// setTimeout ends the requests for a list if no data moves for so long.
const setTimeout = time.Minute

// storedSet is a working set in the bucket. Its revision is 0 if the volume has none.
type storedSet struct {
	workingset.List
	revision uint64
	bytes    int64 // List.Bytes, on a replica
}

// workingSet is a tier's state of its volume's working set.
type workingSet struct {
	stored    atomic.Pointer[storedSet] // as last read or written; nil until then in each ownership term
	onceBytes atomic.Int64              // of starts and recent lines that this node keeps
	loading   atomic.Bool               // the cache may lack hot lines that the owner will still load

	reading       work.Turnstile // held while the owner reads the list
	saver, loader jobs.Task
	saving        *saveJob    // the job of saver
	wantsOrigin   atomic.Bool // a clone without a known start is starting
	prefetched    atomic.Bool // data has become hot without a read
	replica       replicaSet
}

// StoresSets reports whether the format level has working sets in the bucket.
func (t *Tier) StoresSets() bool { return t.env.FormatLevel.Load() >= setLevel }

// Schedule adds the jobs that load the working set and keep it current. The caller calls end after the term.
func (t *Tier) Schedule(term *jobs.Term) (end func()) {
	t.set.stored.Store(nil)
	t.set.loading.Store(true)
	load, save := &loadJob{t: t}, newSaveJob(t)
	t.set.saving = save
	term.Add(&t.set.loader, jobs.Job{Name: "working-set-load", Retry: work.RetryFirst, MaxRetry: 15 * time.Minute, Next: load.Next, Run: load.Run})
	term.Add(&t.set.saver, jobs.Job{Name: "working-set-save", Retry: time.Minute, MaxRetry: 5 * time.Minute, Next: save.Next, Run: save.Run})
	return func() {
		t.hostMu.Lock()
		defer t.hostMu.Unlock()
		t.recorder = workingset.Recorder{}
	}
}

// SetRevision returns the revision of the working set that the owner has last read or stored, or 0.
func (t *Tier) SetRevision() uint64 {
	if s := t.set.stored.Load(); s != nil && t.env.Serving() == nil {
		return s.revision
	}
	return 0
}

func (t *Tier) ownStore() volumelog.WorkingSetStore {
	return volumelog.WorkingSetStore{Bucket: t.home.Bucket, Volume: t.env.ID, Keys: t.home.Keys}
}

// originStore returns the place of the list that a clone shares with its siblings.
func (t *Tier) originStore() volumelog.WorkingSetStore {
	s := t.ownStore()
	s.Volume, s.Snapshot = t.image().volume, t.image().id
	return s
}

// atBucket runs f in one of the slots, unless the bucket is known to be unreachable.
func (t *Tier) atBucket(ctx context.Context, slots *fair.Slots, f func(context.Context) error) error {
	ctx = fair.WithFlow(ctx, fair.Flow{Volume: t.env.ID})
	return slots.Do(ctx, func() error {
		if err := t.home.Gate.Closed(); err != nil {
			return err
		}
		watch := transfer.WithTimeout(ctx, setTimeout)
		defer watch.Stop()
		return f(watch)
	})
}

// readSet returns an empty list in place of a corrupt one.
func (t *Tier) readSet(ctx context.Context, from volumelog.WorkingSetStore) (s storedSet, err error) {
	var payload []byte
	err = t.atBucket(ctx, t.fetcher.lists, func(ctx context.Context) (err error) {
		payload, s.revision, err = from.Load(ctx)
		return err
	})
	if err != nil || s.revision == 0 {
		return storedSet{}, err
	}
	if s.List, err = workingset.Decode(payload); err != nil {
		t.env.Log.Info("the stored working set is ignored", "revision", s.revision, "err", err)
	}
	return s, nil
}

// replaceSet stores a list unless it equals the old one.
func (t *Tier) replaceSet(ctx context.Context, in volumelog.WorkingSetStore, old storedSet, l workingset.List) (storedSet, error) {
	payload, s := l.Encode(), storedSet{List: l, revision: old.revision}
	if bytes.Equal(payload, old.Encode()) {
		return s, nil
	}
	err := t.atBucket(ctx, t.fetcher.lists, func(ctx context.Context) error {
		return t.home.Uploads.Do(ctx, func(ctx context.Context) (err error) {
			w := t.home.Writer()
			if w == nil { // the bucket has not accepted this owner yet
				return work.ErrOpening
			}
			in.Term = w.Term()
			s.revision, err = in.Store(ctx, payload)
			return err
		})
	})
	return s, err
}

// adoptSet continues the stored working set on the owner, once in each term, and returns it.
func (t *Tier) adoptSet(ctx context.Context) (s storedSet, err error) {
	err = t.set.reading.Do(ctx, func() error {
		if known := t.set.stored.Load(); known != nil {
			s = *known
			return nil
		}
		if s, err = t.readSet(ctx, t.ownStore()); err == nil && len(s.Starts) == 0 {
			s.Starts, err = t.originStarts(ctx)
		}
		if err == nil {
			t.adopt(s.List)
			t.set.stored.Store(new(s))
		}
		return err
	})
	return s, err
}

func (t *Tier) adopt(l workingset.List) {
	t.hostMu.Lock()
	defer t.hostMu.Unlock()
	t.recorder.Adopt(l)
	t.set.onceBytes.Store(int64(t.recordedLocked().OnceLines()) * lineBytes)
}

// originStarts returns the starts of a clone's siblings, or else those of its parent.
func (t *Tier) originStarts(ctx context.Context) ([][]uint32, error) {
	if t.image() == nil {
		return nil, nil
	}
	s, err := t.readSet(ctx, t.originStore())
	if err == nil && len(s.Starts) == 0 {
		parent := t.ownStore()
		parent.Volume = t.image().volume
		s, err = t.readSet(ctx, parent)
	}
	return s.Starts, err
}

// recorded returns the owner's present list, without the hot lines.
func (t *Tier) recorded() workingset.List {
	t.hostMu.Lock()
	defer t.hostMu.Unlock()
	return t.recordedLocked()
}

func (t *Tier) recordedLocked() workingset.List {
	return workingset.List{Starts: t.recorder.Starts(), Recent: t.recorder.Recent()}
}

// onceLines returns the starts and recent lines of a volume that this node owns or would take over.
func (t *Tier) onceLines() workingset.Set {
	l := t.recorded()
	if s := t.set.replica.stored.Load(); s != nil && t.env.In(work.Standby) {
		l = s.List
	}
	return l.Once()
}
