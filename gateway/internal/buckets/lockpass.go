package buckets

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/reserve"
)

const (
	day           = 24 * time.Hour
	parallelLocks = 16
)

// lockPeriod is the default retention of a bucket. A pass runs five times in a period, and extends the
// locks that have less than three quarters of it left. So no lock has less than 55% left.
type lockPeriod time.Duration

func periodOf(r objectstore.Retention) lockPeriod { return lockPeriod(time.Duration(r.LockDays) * day) }

func (p lockPeriod) betweenPasses() time.Duration { return time.Duration(p) / 5 }

func (p lockPeriod) due(until, now time.Time) bool { return until.Sub(now) < time.Duration(p)/4*3 }

// extended is the first midnight in UTC that is a whole period away.
func (p lockPeriod) extended(now time.Time) time.Time {
	return now.Add(time.Duration(p) + day).Truncate(day).UTC()
}

// LockEndsSoon reports whether a lock has less than half of the bucket's default retention left.
func LockEndsSoon(r objectstore.Retention, until, now time.Time) bool {
	return until.Sub(now) < time.Duration(periodOf(r))/2
}

// LockSurvey is the result of a pass over a bucket's objects.
type LockSurvey struct {
	// clock is the store's, which enforces the locks. A lock that a wrong local date has made too long
	// cannot be shortened.
	clock   *siteclock.Store
	began   time.Time
	objects int
	// firstEnd is the earliest end of a lock, or zero if an object has none. Without extension, it
	// is inferred from the upload dates.
	firstEnd time.Time
	unlocked bool  // the store had given some object no lock
	refused  error // why locks were not extended
}

// NextPass returns when the next pass is due, by the store's clock.
func (s LockSurvey) NextPass(r objectstore.Retention) time.Time {
	wait := periodOf(r).betweenPasses()
	if s.unlocked || s.refused != nil {
		wait = min(wait, day)
	}
	return s.began.Add(wait)
}

// lockPass visits every current object. The scrub would miss the site's record, and the objects of
// volumes that no node serves.
type lockPass struct {
	bucket   objectstore.Bucket
	locker   objectstore.Locker
	settings objectstore.Retention
	probed   chan func() error // holds the probe; whoever has taken it may call it

	mu sync.Mutex // guards LockSurvey
	LockSurvey
}

// SurveyLocks only lists the bucket, unless extend is set. If the store refuses to extend locks, the
// pass still reads them all.
func SurveyLocks(ctx context.Context, b objectstore.Bucket, locker objectstore.Locker, r objectstore.Retention, extend bool) (LockSurvey, error) {
	ctx, clock := siteclock.OfStore(ctx)
	p := &lockPass{bucket: b, locker: locker, settings: r, LockSurvey: LockSurvey{clock: clock}}
	began := time.Now()
	p.probed = make(chan func() error, 1)
	p.probed <- sync.OnceValue(func() error {
		return objectstore.Retry(ctx, objectstore.StandardRetries(), func() error {
			meter.Note(ctx, b, "", meter.Counts{Put: 1})
			return objectstore.ProbeLocks(ctx, b, objectstore.Lock{Mode: r.LockMode, Until: periodOf(r).extended(clock.Now())})
		})
	})
	err := objectstore.Walk(ctx, b, "", objectstore.RetryOptions{}, func(page []objectstore.Info) error {
		visits, ctx := errgroup.WithContext(ctx)
		visits.SetLimit(parallelLocks)
		for _, o := range page {
			switch {
			case strings.HasPrefix(o.Key, "probe/"), strings.HasPrefix(o.Key, reserve.Prefix):
			case extend:
				visits.Go(func() error { return p.visit(ctx, o.Key) })
			default:
				p.note(o.Modified.Add(time.Duration(periodOf(r))), false, nil)
			}
		}
		return visits.Wait()
	})
	p.began = clock.Now().Add(-time.Since(began)).UTC()
	return p.LockSurvey, err
}

// probe runs before the first extension. Its callers wait on a channel, which simulated time allows.
func (p *lockPass) probe() error {
	once := <-p.probed
	defer func() { p.probed <- once }()
	return once()
}

func (p *lockPass) visit(ctx context.Context, key string) error {
	var lock objectstore.Lock
	err := objectstore.Retry(ctx, objectstore.StandardRetries(), func() (err error) {
		meter.Note(ctx, p.bucket, key, meter.Counts{Get: 1})
		lock, err = p.locker.Lock(ctx, key)
		return err
	})
	if errors.Is(err, objectstore.ErrNotFound) { // collected since the listing
		return nil
	} else if err != nil {
		return fmt.Errorf("cannot read a lock (s3:GetObjectRetention): %w", err)
	}
	now := p.clock.Now()
	if !periodOf(p.settings).due(lock.Until, now) {
		p.note(lock.Until, false, nil)
		return nil
	}
	longer := objectstore.Lock{Mode: p.settings.LockMode, Until: periodOf(p.settings).extended(now)}
	if now.Before(lock.Until) { // a lock in force keeps its mode
		longer.Mode = cmp.Or(lock.Mode, longer.Mode)
	}
	if err = p.probe(); err == nil {
		err = objectstore.Retry(ctx, objectstore.StandardRetries(), func() error {
			meter.Note(ctx, p.bucket, key, meter.Counts{Put: 1})
			return p.locker.SetLock(ctx, key, longer)
		})
		if errors.Is(err, objectstore.ErrNotFound) {
			return nil
		}
	}
	switch {
	case err == nil:
		p.note(longer.Until, lock.Until.IsZero(), nil)
	case errors.Is(err, objectstore.ErrLockRedates):
		p.note(lock.Until, lock.Until.IsZero(), err)
	case objectstore.Classify(err) == objectstore.ClassTransient:
		return fmt.Errorf("cannot extend a lock: %w", err)
	default:
		p.note(lock.Until, lock.Until.IsZero(), fmt.Errorf("cannot extend a lock (s3:PutObjectRetention): %w", err))
	}
	return nil
}

func (p *lockPass) note(until time.Time, unlocked bool, refused error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.objects++; p.objects == 1 || until.Before(p.firstEnd) {
		p.firstEnd = until
	}
	p.unlocked, p.refused = p.unlocked || unlocked, cmp.Or(p.refused, refused)
}

// mayPass reports whether err may end without anyone's help.
func mayPass(err error) bool {
	return objectstore.Classify(err) == objectstore.ClassTransient && !errors.Is(err, objectstore.ErrLockRedates)
}
