package buckets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/reserve"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// watched is a bucket that remembers whether it answers. It goes below the retries, so that
// an outage is known before they give up.
type watched struct {
	objectstore.Bucket
	health *bucketHealth
}

// trouble is why a bucket does not do what it is asked for, and since when.
type trouble struct {
	op    objectstore.Op // the kind of request; OpGet stands for all that read objects
	err   error          // of the last request
	since time.Time      // of the first that failed since one was answered
	last  time.Time      // of the last request
	// failures counts the requests since then, or since the last that was throttled.
	failures int
	// certain means that the bucket counts as unreachable or full; see confirmLocked.
	certain bool
}

// bucketHealth is the trouble with each kind of request. They are kept apart because a store may refuse only some: puts to
// which a policy denies the right, or for which no space is left, while gets are answered.
type bucketHealth struct {
	archived archived

	mu        sync.Mutex // guards what follows
	answered  time.Time  // when a request last succeeded
	by        map[objectstore.Op]trouble
	slowDown  trouble                         // the last request that was throttled
	throttled struct{ since, last time.Time } // of the latest lasting throttling
}

// stands is how long a refusal of a kind of request counts while others are answered and it is not asked for again: longer than
// what is tried again pauses.
func (t *trouble) stands() time.Duration {
	if t.op == objectstore.OpPut {
		return 30 * time.Second
	}
	return 5 * time.Second
}

// full reports whether the store is out of space or quota. It is reachable then.
func (t *trouble) full() bool { return errors.Is(t.err, objectstore.ErrFull) }

// now returns the trouble that has lasted longest, nil if there is none. It may be uncertain.
func (h *bucketHealth) now() *trouble { return h.longest(false) }

// reported is now, but only for certain trouble.
func (h *bucketHealth) reported() *trouble { return h.longest(true) }

func (h *bucketHealth) longest(certain bool) *trouble {
	h.mu.Lock()
	defer h.mu.Unlock()
	var longest *trouble
	for _, t := range h.by {
		if certain && !t.certain {
			continue
		}
		if longest == nil || t.since.Before(longest.since) {
			longest = &t
		}
	}
	return longest
}

// forget drops the last error of a kind of request, if that error was expected.
func (h *bucketHealth) forget(op objectstore.Op, expected error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if errors.Is(h.by[op].err, expected) {
		delete(h.by, op)
	}
}

// refused reports whether err is the store's own answer to a kind of request; other errors say that it is not reached.
func refused(err error) bool {
	return objectstore.Answered(err) || objectstore.Classify(err) != objectstore.ClassTransient && !errors.Is(err, objectstore.ErrNoBucket)
}

// note takes the outcome of a request in. That a key is there or is not there is an answer, and a request
// that its caller gave up says nothing.
func (h *bucketHealth) note(op objectstore.Op, err error) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	at := time.Now()
	switch {
	case err == nil, errors.Is(err, objectstore.ErrNotFound), errors.Is(err, objectstore.ErrExists), errors.Is(err, objectstore.ErrArchived),
		errors.Is(err, objectstore.ErrDenied) && op == objectstore.OpDelete, // a locked object; collection reports it
		errors.Is(err, objectstore.ErrTooLarge) && op != objectstore.OpPut:
		h.answered = at
		for of, t := range h.by {
			if of == op || !refused(t.err) || at.Sub(t.last) > t.stands() {
				delete(h.by, of)
			}
		}
	case !errors.Is(err, context.Canceled):
		t := trouble{op: op, err: err, since: at, last: at}
		if before, ok := h.by[op]; ok {
			t.since, t.failures, t.certain = before.since, before.failures, before.certain
		}
		h.confirmLocked(&t)
		if h.by == nil {
			h.by = map[objectstore.Op]trouble{}
		}
		h.by[op] = t
	}
	return err
}

// note ignores a request that was canceled, as at a stop or a handover. Its error may be the
// caller's cause, and not context.Canceled. It also ignores working sets, which are only hints.
func (w watched) note(ctx context.Context, op objectstore.Op, key string, err error) error {
	if volumelog.WorkingSetOf(key) != uuid.Nil {
		return err
	}
	if err != nil && errors.Is(ctx.Err(), context.Canceled) {
		return err
	}
	return w.health.note(op, err)
}

// PutIfAbsent implements objectstore.Bucket.
func (w watched) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	err := w.Bucket.PutIfAbsent(ctx, key, body)
	if reserve.Usable(ctx) && (err == nil || errors.Is(err, objectstore.ErrFull)) {
		return err // neither tells whether ordinary uploads have room
	}
	return w.note(ctx, objectstore.OpPut, key, err)
}

// Get implements objectstore.Bucket.
func (w watched) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b, err := w.Bucket.Get(ctx, key, limit)
	countRead(ctx, len(b))
	w.health.archived.note(key, err)
	return b, w.note(ctx, objectstore.OpGet, key, err)
}

// GetRange implements objectstore.Bucket.
func (w watched) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	n, err := w.Bucket.GetRange(ctx, key, off, into)
	countRead(ctx, n)
	w.health.archived.note(key, err)
	return n, w.note(ctx, objectstore.OpGet, key, err)
}

// Head implements objectstore.Bucket.
func (w watched) Head(ctx context.Context, key string) (objectstore.Info, error) {
	info, err := w.Bucket.Head(ctx, key)
	return info, w.note(ctx, objectstore.OpGet, key, err)
}

// List implements objectstore.Bucket.
func (w watched) List(ctx context.Context, prefix, startAfter string, max int) ([]objectstore.Info, error) {
	page, err := w.Bucket.List(ctx, prefix, startAfter, max)
	return page, w.note(ctx, objectstore.OpList, prefix, err)
}

// Delete implements objectstore.Bucket.
func (w watched) Delete(ctx context.Context, keys ...string) error {
	return w.note(ctx, objectstore.OpDelete, cmp.Or(keys...), w.Bucket.Delete(ctx, keys...))
}

// An outage is announced when it has lasted for outageAfter, and its end when it is over for as long: a
// store that fails now and then, or comes and goes, fills neither the log nor the events.
const (
	outageAfter = 3 * time.Second
	outageAgain = time.Minute // between announcements of a full and of an unreachable store
	outagePoll  = time.Second
	// Where nothing else is asked of a bucket that did not answer, it is asked so often.
	outageProbe        = 5 * time.Second
	outageProbeTimeout = 5 * time.Second
)

// probeKey is a key that no bucket has.
const probeKey = "probe/none"

// outage is what was announced of a bucket; Set.outages guards it.
type outage struct {
	announced bool
	full      bool      // what was announced is a full store
	since     time.Time // that of the trouble that was announced
	at        time.Time // of the announcement
	answers   time.Time // when it was first found without trouble after that; zero: it was not
}

// Schedule announces outages, and watches the buckets' rules and locks. It probes idle buckets while
// coordinator returns true.
func (b *Set) Schedule(term *jobs.Term, coordinator func() bool) {
	term.Tick(retentionRetry, func(ctx context.Context) { b.checkSafety(ctx, coordinator) })
	b.watchLocks(term, coordinator)
	term.Tick(outagePoll, func(ctx context.Context) {
		now := time.Now()
		if coordinator() {
			b.ProbeIdle(ctx, now)
		}
		b.reattach(ctx, now)
		b.ProbeTroubled(ctx, now)
		b.AnnounceOutages(now)
	})
}

// ProbeTroubled asks the buckets that did not answer and of which nobody asked anything since: an idle node
// would not learn that an outage is over.
func (b *Set) ProbeTroubled(ctx context.Context, now time.Time) {
	for url, a := range b.all() {
		t := a.health.now()
		if t == nil || now.Sub(t.last) < outageProbe || !a.usable() || !b.used(url) {
			continue
		}
		probing, cancel := context.WithTimeout(ctx, outageProbeTimeout)
		switch t.op { // seen notes the outcome
		case objectstore.OpGet:
			_, _ = a.seen.Get(probing, probeKey, 1)
		case objectstore.OpDelete:
			_ = a.seen.Delete(probing, probeKey)
		default: // what was refused to put is put again by whoever has it
			_, _ = a.seen.List(probing, "", "", 1)
		}
		cancel()
	}
}

// AnnounceOutages notes, once each, that a bucket does not answer and that it does again.
func (b *Set) AnnounceOutages(now time.Time) {
	b.outages.Lock()
	defer b.outages.Unlock()
	for url, a := range b.all() {
		o, t := &a.outage, a.health.reported()
		switch {
		case t != nil && errors.Is(t.err, ErrConditionsLost): // the store answers, and bucket_unsafe is announced
		case t != nil && (!o.announced || o.full != t.full() && now.Sub(o.at) >= outageAgain) && now.Sub(t.since) >= outageAfter && b.used(url):
			*o = outage{announced: true, full: t.full(), since: t.since, at: now}
			names, id := b.volumesOf(url)
			if o.full {
				b.events.Emit("warning", "bucket_full", id, fmt.Sprintf("bucket %s has been full since %s; volumes: %s; reads work, and the dirty backlog grows; %s",
					api.ReadableURLs(url), t.since.UTC().Format(time.RFC3339), names, api.FreeSpaceAdvice))
				continue
			}
			b.log.Warn("bucket error", "bucket", url, "err", Advised(t.err))
			b.events.Emit("warning", "bucket_unreachable", id, fmt.Sprintf("%s since %s; volumes: %s; uncached reads wait and then fail with BUSY, and the dirty backlog grows",
				Explain(url, t.err), t.since.UTC().Format(time.RFC3339), names))
		case t != nil:
			o.answers = time.Time{}
		case o.announced && o.answers.IsZero():
			o.answers = now
		case o.full && now.Sub(o.answers) >= outageAfter:
			names, id := b.volumesOf(url)
			b.events.Emit("info", "bucket_not_full", id, fmt.Sprintf("bucket %s no longer refuses uploads, after %s; volumes: %s", api.ReadableURLs(url), o.answers.Sub(o.since).Round(time.Second), names))
			*o = outage{}
		case o.announced && now.Sub(o.answers) >= outageAfter:
			names, id := b.volumesOf(url)
			b.events.Emit("info", "bucket_reachable", id, fmt.Sprintf("bucket %s is reachable again; the outage began at %s and lasted %s; volumes: %s", api.ReadableURLs(url), o.since.UTC().Format(time.RFC3339), o.answers.Sub(o.since).Round(time.Second), names))
			*o = outage{}
		}
	}
}

// volumesOf names the volumes whose home is a bucket, and identifies the volume if it is one.
func (b *Set) volumesOf(url string) (names string, id uuid.UUID) {
	const named = 10
	var all []string
	for _, v := range b.catalog().State().Volumes {
		if v.Bucket != url {
			continue
		}
		all, id = append(all, v.Name), v.ID
	}
	switch {
	case len(all) == 0:
		return "none", uuid.Nil
	case len(all) == 1:
		return all[0], id
	case len(all) > named:
		return fmt.Sprintf("%s and %d more", strings.Join(all[:named], ", "), len(all)-named), uuid.Nil
	}
	return strings.Join(all, ", "), uuid.Nil
}
