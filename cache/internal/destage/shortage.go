package destage

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
)

// Shortage records that a volume's uploads fail for lack of space, in the bucket or on the disk of
// the home maps. Unlike an outage, that lasts until somebody acts. The zero value is ready for use.
type Shortage struct {
	mu      sync.Mutex
	err     error
	changed chan struct{} // closed by the next note; nil until needed
	onFull  func()
}

// OnFull sets the function that is called when the store becomes full. It must not block.
func (s *Shortage) OnFull(f func()) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.onFull = f
}

// IsShortage reports whether err means a lack of space.
func IsShortage(err error) bool {
	return errors.Is(err, objectstore.ErrFull) || errors.Is(err, homemap.ErrNoSpace)
}

// note takes the outcome of an attempt to upload.
func (s *Shortage) note(err error) {
	if !IsShortage(err) {
		err = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed != nil && (err != nil || s.err != nil) {
		close(s.changed)
		s.changed = nil
	}
	if s.onFull != nil && errors.Is(err, objectstore.ErrFull) && !errors.Is(s.err, objectstore.ErrFull) {
		s.onFull()
	}
	s.err = err
}

func (s *Shortage) watch() (changed <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed, s.err
}

// BucketFull reports whether the last attempt found the store full.
func (s *Shortage) BucketFull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Is(s.err, objectstore.ErrFull)
}

// Interrupt calls f, which waits for uploads, and ends it with the cause if they lack space. A
// shortage from before the call gets the time of one more attempt, because it may be over.
func (s *Shortage) Interrupt(ctx context.Context, f func(context.Context) error) error {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	changed, short := s.watch()
	go func() {
		var stale <-chan time.Time
		if short != nil {
			stale = time.After(work.RetryMax)
		}
		for ; ; stale = nil {
			select {
			case <-waiting.Done():
				return
			case <-stale:
			case <-changed:
			}
			if changed, short = s.watch(); short != nil {
				cancel(short)
			}
		}
	}()
	err := f(waiting)
	if err != nil && waiting.Err() != nil && ctx.Err() == nil {
		return context.Cause(waiting)
	}
	return err
}
