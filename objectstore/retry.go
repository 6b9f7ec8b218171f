package objectstore

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// RetryOptions of WithRetry. The zero value means the defaults.
type RetryOptions struct {
	// Budget is the time after which no further attempt is started. Default 30 s.
	Budget time.Duration
	// FirstWait is the longest wait before the second attempt; it doubles each time. Default
	// 100 ms.
	FirstWait time.Duration
	// MaxWait is the longest wait between two attempts. Default 5 s.
	MaxWait time.Duration
	// OutlastThrottling retries a throttled request until the deadline of its context, or for 30 s if
	// there is none. Budget then applies only to other failures, and starts anew after each refusal.
	OutlastThrottling bool
}

// StandardRetries returns the policy for commands and for work of many requests. It waits for a
// store that throttles, and reports any other failure after 2 s.
func StandardRetries() RetryOptions {
	return RetryOptions{Budget: 2 * time.Second, FirstWait: 50 * time.Millisecond, MaxWait: 500 * time.Millisecond, OutlastThrottling: true}
}

// throttleWait is how long OutlastThrottling waits if the caller has no deadline.
const throttleWait = 30 * time.Second

// errStillThrottled marks a refusal that OutlastThrottling gave up on, so that nested retries do not
// wait again.
var errStillThrottled = errors.New("the store kept throttling requests")

type callerRetriesKey struct{}

// CallerRetries returns a context for which OutlastThrottling is off. It is for callers that must
// learn of a failure soon, because they retry or fall back by themselves.
func CallerRetries(ctx context.Context) context.Context {
	return context.WithValue(ctx, callerRetriesKey{}, true)
}

// EnsureDefaults fills in what is zero.
func (o *RetryOptions) EnsureDefaults() {
	if o.Budget <= 0 {
		o.Budget = 30 * time.Second
	}
	if o.FirstWait <= 0 {
		o.FirstWait = 100 * time.Millisecond
	}
	if o.MaxWait <= 0 {
		o.MaxWait = 5 * time.Second
	}
}

type retrying struct {
	next     Bucket
	o        RetryOptions
	answered atomic.Bool // the store did what it was asked for before
}

// WithRetry returns b with ClassTransient errors retried until the budget is spent or ctx
// ends, with exponential waits of which a random half is cut off. ClassClockSkew is retried once at
// once, since the first refusal told the client the time. A store that has answered and then refuses (stores in trouble answer 403 to one
// request of thousands) is asked again likewise. Nothing else is retried.
//
// The first 429 of a put or delete is retried after more than a second, outside the budget: some
// stores allow one change of a key per second. A Retry-After of up to 10 s lengthens a wait.
//
// It is for work of many requests that would have to begin anew, and for a bounded time. Who goes on for ever does not need it.
//
// A put whose outcome was unknown once and that later finds the key taken returns
// ErrExists: the object may be its own. Once an attempt's outcome was unknown, every error other than
// ErrExists Is ErrUnknown, also when a later attempt failed for another reason.
func WithRetry(b Bucket, o RetryOptions) Bucket {
	o.EnsureDefaults()
	return &retrying{next: b, o: o}
}

// Retry calls attempt as WithRetry would. It is for idempotent requests that are not methods of Bucket.
func Retry(ctx context.Context, o RetryOptions, attempt func() error) error {
	o.EnsureDefaults()
	return (&retrying{o: o}).do(ctx, "", "", attempt)
}

// do runs attempt until it succeeds or must not be repeated.
func (r *retrying) do(ctx context.Context, op Op, key string, attempt func() error) error {
	began := time.Now()
	start := began    // of the budget
	var refusal error // of the previous attempt, if that is being outlasted
	unknown, skewed, paused := false, false, false
	for wait := backoff.New(r.o.FirstWait, r.o.MaxWait); ; {
		err := attempt()
		if err == nil || errors.Is(err, ErrExists) {
			r.answered.Store(true)
			return err
		}
		unknown = unknown || errors.Is(err, ErrUnknown)
		if refusal != nil && errors.Is(err, context.DeadlineExceeded) && ctx.Err() != nil {
			err = fmt.Errorf("%w; then %w", refusal, context.DeadlineExceeded) // the refusal is the cause
		}
		if unknown && !errors.Is(err, ErrUnknown) {
			err = fail(op, key, ErrUnknown, err)
		}
		if (op == OpPut || op == OpDelete) && !paused && awaitKey(ctx, err) {
			paused, start = true, start.Add(keyPause)
			continue
		}
		again := false
		switch Classify(err) {
		case ClassNotFound:
			r.answered.Store(true)
		case ClassTransient:
			again = !errors.Is(err, ErrLockRedates) && !errors.Is(err, errStillThrottled)
		case ClassClockSkew:
			if !skewed {
				skewed = true
				continue
			}
			again = r.answered.Load()
		case ClassDenied, ClassWrongRegion:
			again = r.answered.Load()
		}
		pause := max(wait.Next(), retryAfter(err))
		if refusal = nil; again && r.o.OutlastThrottling && Throttled(err) && ctx.Value(callerRetriesKey{}) == nil {
			_, hasDeadline := ctx.Deadline()
			spent := !hasDeadline && time.Since(began)+pause > throttleWait
			if spent || backoff.Sleep(ctx, pause) != nil {
				return fmt.Errorf("%w; %w for %s", err, errStillThrottled, time.Since(began).Round(time.Second))
			}
			refusal, start = err, time.Now()
			continue
		}
		if !again || ctx.Err() != nil || time.Since(start)+pause > r.o.Budget || backoff.Sleep(ctx, pause) != nil {
			return err
		}
	}
}

func (r *retrying) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	return r.do(ctx, OpPut, key, func() error { return r.next.PutIfAbsent(ctx, key, body) })
}

func (r *retrying) Get(ctx context.Context, key string, limit int64) (body []byte, err error) {
	err = r.do(ctx, OpGet, key, func() (err error) {
		body, err = r.next.Get(ctx, key, limit)
		return err
	})
	return body, err
}

func (r *retrying) GetRange(ctx context.Context, key string, off int64, into []byte) (n int, err error) {
	err = r.do(ctx, OpGetRange, key, func() (err error) {
		n, err = r.next.GetRange(ctx, key, off, into)
		return err
	})
	return n, err
}

func (r *retrying) Head(ctx context.Context, key string) (info Info, err error) {
	err = r.do(ctx, OpHead, key, func() (err error) {
		info, err = r.next.Head(ctx, key)
		return err
	})
	return info, err
}

func (r *retrying) List(ctx context.Context, prefix, startAfter string, max int) (page []Info, err error) {
	err = r.do(ctx, OpList, prefix, func() (err error) {
		page, err = r.next.List(ctx, prefix, startAfter, max)
		return err
	})
	return page, err
}

func (r *retrying) Delete(ctx context.Context, keys ...string) error {
	return r.do(ctx, OpDelete, "", func() error { return r.next.Delete(ctx, keys...) })
}

func (r *retrying) URL() string  { return r.next.URL() }
func (r *retrying) Close() error { return r.next.Close() }
