package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"time"
)

// A write that is due at level object ends with BUSY unless it is uploaded within CommandWait. Its record is
// still uploaded, and the host's retry adds another. If a host's queue takes longer to cross the link,
// no write would ever succeed. The window therefore admits only as many bytes as are uploaded in time.
// The others wait before they take any room, so their retries cost nothing.

// firstUploadWindow crosses a link of 5 Mbit/s within the default CommandWait.
const firstUploadWindow = 8 << 20

// uploadWindow bounds the bytes of a volume's writes that wait for the bucket.
type uploadWindow struct {
	line budget // its ceiling is size

	mu   sync.Mutex
	size int64
}

func (w *uploadWindow) init() {
	w.line.limit = math.MaxInt64
	w.resize(firstUploadWindow)
}

// resize takes effect at once, unlike the ceiling of a dirty budget.
func (w *uploadWindow) resize(size int64) {
	w.size = size
	w.line.mu.Lock()
	defer w.line.mu.Unlock()
	w.line.share, w.line.ceiling = size, size
	w.line.grantLocked()
}

// windowPlace is a write's share of the window. It is zero for a write that needs none.
type windowPlace struct {
	bytes    int64
	inFlight int64 // with this write, at its admission
	since    time.Time
}

// enterWindow waits until a write may go ahead. The other answers to an unmet level, and a
// bucket that does not respond, leave nothing to pace.
func (v *Volume) enterWindow(ctx context.Context, write Range, fua bool) (windowPlace, error) {
	if v.Due(fua) != Object || v.policy.Load().OnUnmet != Block || v.uploadsHaveStopped() {
		return windowPlace{}, nil
	}
	if !v.window.line.tryAcquire(write.Len) {
		if err := v.awaitWindow(ctx, write); err != nil {
			return windowPlace{}, err
		}
	}
	inFlight, _, _ := v.window.line.usage()
	return windowPlace{write.Len, inFlight, time.Now()}, nil
}

func (v *Volume) uploadsHaveStopped() bool { return v.destage.Failing() || v.destage.Stalled() }

func (v *Volume) awaitWindow(ctx context.Context, write Range) error {
	defer v.waits.bucket.end(v.waits.bucket.begin())
	term, wait, o := v.offices.Load(), v.e.opt.CommandWait/2, v.newOp()
	defer o.leave()
	now, first := time.Now(), v.pacing.retried.Take(write)
	o.wait.since = first
	err := v.window.line.acquire(ctx, &o.wait, now.Add(wait), write.Len)
	switch {
	case err == nil && term != v.offices.Load(): // another owner may have taken the host's retry, and newer writes
		v.window.line.release(write.Len)
		return ErrStandby
	case errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil:
		v.pacing.retried.Add(write, cmp.Or(first, now))
		return fmt.Errorf("earlier writes have filled the link to the bucket for %s: %w", wait, ErrBusy)
	}
	return err
}

// adaptWindow resizes the window by how long a committed write has waited.
func (v *Volume) adaptWindow(place windowPlace, err error) {
	if place.bytes == 0 {
		return
	}
	took, limit, stopped := time.Since(place.since), v.e.opt.CommandWait/2, v.uploadsHaveStopped()
	w := &v.window
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case took > limit*3/4 && !stopped:
		w.resize(min(w.size, max(1, place.inFlight/2)))
	case err == nil && took < limit*3/8 && place.inFlight > w.size/2: // twice as much would be in time too
		w.resize(w.size + place.bytes)
	}
}

func (v *Volume) leaveWindow(place windowPlace) {
	if place.bytes > 0 {
		v.window.line.release(place.bytes)
	}
}
