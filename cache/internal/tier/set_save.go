package tier

import (
	"context"
	"errors"
	"time"

	"golang.org/x/time/rate"

	"github.com/isergate/isergate/cache/internal/workingset"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// A list is stored soon after a new start or a change of an eighth, and otherwise saveDelay after a change.
	saveDelay = time.Hour
	// In the long run, it is stored at most once in saveEvery.
	saveEvery = 30 * time.Minute
	saveBurst = 16
	// minOnceLines keeps probes of an unused disk from storing a list.
	minOnceLines = 16
	// sharedFor is how long after its first start a clone still stands for its siblings.
	sharedFor = time.Hour
)

// saveJob stores the working set while hosts read. It does not run for an idle volume.
type saveJob struct {
	t     *Tier
	limit *rate.Limiter // building a list scans the cache's index, so that counts even if it is unchanged
	tick  time.Time     // the next one; zero if none is planned

	// Since the list was last built.
	due         time.Time // zero if nothing has changed
	news        workingset.News
	hot, missed int64 // bytes at that time

	sharesUntil time.Time
	fenced      bool // the volume has a newer owner
}

func newSaveJob(t *Tier) *saveJob {
	return &saveJob{t: t, limit: rate.NewLimiter(rate.Every(saveEvery), saveBurst), missed: t.misses.Load()}
}

// Next implements jobs.Job.Next.
func (j *saveJob) Next(now time.Time) time.Time {
	j.t.hostMu.Lock()
	active := j.t.recorder.Active()
	j.t.hostMu.Unlock()
	if !active && !j.t.set.prefetched.Load() {
		return j.due
	}
	if j.tick.IsZero() {
		j.tick = now.Add(workingset.TickEvery)
	}
	return j.tick
}

// Run implements jobs.Job.Run.
func (j *saveJob) Run(ctx context.Context) error {
	t, now := j.t, time.Now()
	j.collect(now)
	switch {
	case j.fenced || !t.StoresSets() || t.env.Serving() != nil:
		j.due = time.Time{}
	case j.due.IsZero() || now.Before(j.due):
	case t.set.saver.Status().Err == nil && !j.limit.AllowN(now, 1): // retries have their own delays
		j.due = now.Add(saveEvery)
	default:
		err := j.save(meter.WithJob(ctx, meter.Warm))
		if j.fenced = errors.Is(err, volumelog.ErrFenced); err != nil {
			j.due = now
		}
		return t.env.Outcome(err)
	}
	return jobs.ErrInconclusive
}

// SaveSet stores the owner's working set now, if it has changed.
func (t *Tier) SaveSet(ctx context.Context) error {
	if !t.StoresSets() {
		return nil
	}
	return t.set.saver.Do(meter.WithJob(ctx, meter.Warm), t.env.Serving, func(ctx context.Context) error {
		j := t.set.saving
		if j.collect(time.Now()); j.due.IsZero() {
			return nil
		}
		return j.save(ctx)
	})
}

// collect takes the recorder's news, and decides when to store them.
func (j *saveJob) collect(now time.Time) {
	t := j.t
	t.hostMu.Lock()
	news := t.recorder.Tick(now)
	once := int64(t.recordedLocked().OnceLines()) * lineBytes
	t.hostMu.Unlock()
	t.set.onceBytes.Store(once)
	t.set.prefetched.Store(false)
	j.tick, j.news.Lines = time.Time{}, j.news.Lines+news.Lines
	if news.Start != nil {
		j.news.Start = news.Start
	}
	hot := t.rereadBytes()
	added := int64(j.news.Lines)*lineBytes + max(hot-j.hot, 0)
	changed := added > 0 || t.misses.Load() != j.missed
	if j.news.Start != nil || added > (hot+once)/8 {
		j.due = now
	} else if changed && j.due.IsZero() {
		j.due = now.Add(saveDelay)
	}
}

func (j *saveJob) save(ctx context.Context) error {
	t := j.t
	old, err := t.adoptSet(ctx)
	if err != nil {
		return err
	}
	t.set.loader.Wake() // the format level may have been raised during the term
	l, hot, missed := t.recorded(), t.rereadBytes(), t.misses.Load()
	if l.Hot = old.Hot; l.Hot.Len() == 0 || !t.set.loading.Load() {
		l.Hot = t.hotRuns()
	}
	if l.Hot.Len() > 0 || l.OnceLines() >= minOnceLines {
		stored, err := t.replaceSet(ctx, t.ownStore(), old, l)
		if err != nil {
			return err
		}
		t.set.stored.Store(&stored)
	}
	start := j.news.Start
	j.due, j.news, j.hot, j.missed = time.Time{}, workingset.News{}, hot, missed
	if start == nil || t.image() == nil {
		return nil
	}
	if old.revision == 0 || len(old.Starts) == 0 {
		j.sharesUntil = time.Now().Add(sharedFor)
	}
	if time.Now().After(j.sharesUntil) {
		return nil
	}
	return t.shareStart(ctx, start)
}

// shareStart adds a clone's start to the list of its origin, unless a sibling has stored much the same.
func (t *Tier) shareStart(ctx context.Context, start []uint32) error {
	old, err := t.readSet(ctx, t.originStore())
	if starts, added := workingset.WithStart(old.Starts, start); err == nil && added {
		_, err = t.replaceSet(ctx, t.originStore(), old, workingset.List{Starts: starts})
	}
	return err
}
