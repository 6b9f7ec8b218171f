package cache

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore"
)

// shortage records that a volume's uploads fail for lack of space, in the bucket or on the disk of
// the home maps. Unlike an outage, that lasts until somebody acts. The zero value is ready for use.
type shortage struct {
	mu      sync.Mutex
	err     error
	changed chan struct{} // closed by the next note; nil until needed
}

func isShortage(err error) bool {
	return errors.Is(err, objectstore.ErrFull) || errors.Is(err, homemap.ErrNoSpace)
}

// note takes the outcome of an attempt to upload.
func (s *shortage) note(err error) {
	if !isShortage(err) {
		err = nil
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed != nil && (err != nil || s.err != nil) {
		close(s.changed)
		s.changed = nil
	}
	s.err = err
}

func (s *shortage) watch() (changed <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.changed == nil {
		s.changed = make(chan struct{})
	}
	return s.changed, s.err
}

// bucketFull reports whether the last attempt found the store full.
func (s *shortage) bucketFull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return errors.Is(s.err, objectstore.ErrFull)
}

// interrupt calls f, which waits for uploads, and ends it with the cause if they lack space. A
// shortage from before the call gets the time of one more attempt, because it may be over.
func (s *shortage) interrupt(ctx context.Context, f func(context.Context) error) error {
	waiting, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	changed, short := s.watch()
	go func() {
		var stale <-chan time.Time
		if short != nil {
			stale = time.After(turnMost)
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

// mapEntryBytes is an upper estimate of what an extent takes in the store of the home maps.
const mapEntryBytes = 32

// checkMapSpace returns homemap.ErrNoSpace unless the disk has room for a map of so many extents.
func (e *Engine) checkMapSpace(extents uint64) error {
	if s, ok := e.store.(interface{ CheckSpace(bytes int64) error }); ok {
		return s.CheckSpace(int64(min(extents, 1<<40)) * mapEntryBytes)
	}
	return nil
}

// awaitUploadOrShortage is awaitUpload for operations that should fail, rather than wait, if
// uploads lack space.
func (v *Volume) awaitUploadOrShortage(ctx context.Context, lsn LSN) error {
	return v.destage.shortage.interrupt(ctx, func(ctx context.Context) error { return v.awaitUpload(ctx, lsn) })
}

// adviceFor says what an operator can do about a failure of destage.
func adviceFor(err error) string {
	if errors.Is(err, homemap.ErrNoSpace) {
		return "Free space on the disk of the data directory; the gateway keeps trying."
	}
	return objectstore.Advice(err)
}
