package cache

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// ErrPaused is returned by PauseUploads while another caller has paused the volume's uploads.
var ErrPaused = errors.New("cache: uploads are already paused")

// PauseUploads interrupts the volume's background work on its bucket, and holds it until resume is
// called. When it returns, Uploaded stays constant. Reads go on, and writes add to the backlog.
// The interrupted work is repeated afterwards, so the bucket may be exchanged for a copy meanwhile.
func (v *Volume) PauseUploads() (resume func(), err error) {
	if !v.home.uploads.pause() {
		return nil, ErrPaused
	}
	return sync.OnceFunc(func() {
		v.outlet.note(nil, true, time.Time{}) // end the backoff: the bucket may be another one now
		v.destage.policyChanged()             // a copy may lack the latest settings
		v.home.uploads.resume()
	}), nil
}

// Uploaded returns what this node knows to be in the volume's bucket.
func (v *Volume) Uploaded() volumelog.Uploaded {
	if w := v.home.writer.Load(); w != nil {
		return w.Uploaded()
	}
	serving, at := v.serving() == nil, v.home.position()
	v.mu.RLock()
	defer v.mu.RUnlock()
	u := volumelog.Uploaded{Position: at.Position, LSN: uint64(at.LSN), Time: at.Time}
	if serving {
		u.Epoch, u.Generation, u.Holds = v.epoch, v.generation, uint64(v.destage.began)
	}
	return u
}

// pausable runs work that can be interrupted and repeated. The zero value is ready for use.
type pausable struct {
	running sync.WaitGroup

	mu        sync.Mutex      // guards the rest, and additions to running
	resumed   chan struct{}   // closed when the pause ends; nil unless paused
	period    context.Context // cancelled by the next pause; nil until needed
	interrupt context.CancelFunc
}

// do calls f outside of pauses, and again if a pause makes it fail.
func (p *pausable) do(ctx context.Context, f func(context.Context) error) error {
	for {
		p.mu.Lock()
		if resumed := p.resumed; resumed != nil {
			p.mu.Unlock()
			select {
			case <-resumed:
				continue
			case <-ctx.Done():
				return ctx.Err()
			}
		}
		if p.period == nil {
			p.period, p.interrupt = context.WithCancel(context.Background())
		}
		period := p.period
		p.running.Add(1)
		p.mu.Unlock()

		attempt, cancel := context.WithCancel(ctx)
		stop := context.AfterFunc(period, cancel)
		err := f(attempt)
		stop()
		cancel()
		p.running.Done()
		if err == nil || period.Err() == nil {
			return err
		}
	}
}

// pause interrupts running work and waits for it. It reports false if p is already paused.
func (p *pausable) pause() bool {
	p.mu.Lock()
	if p.resumed != nil {
		p.mu.Unlock()
		return false
	}
	p.resumed = make(chan struct{})
	if p.period != nil {
		p.interrupt()
		p.period = nil
	}
	p.mu.Unlock()
	p.running.Wait()
	return true
}

func (p *pausable) resume() {
	p.mu.Lock()
	defer p.mu.Unlock()
	close(p.resumed)
	p.resumed = nil
}
