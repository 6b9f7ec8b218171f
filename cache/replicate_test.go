package cache

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
)

// leased is a Replicator whose lease can lapse before it has told its replica.
type leased struct {
	alone
	lapsed atomic.Bool
}

func (l *leased) Current() error {
	if l.lapsed.Load() {
		return ErrStandby
	}
	return nil
}

// serveLeased returns a volume that is served in epoch 1, and whose first block is in memory.
func serveLeased(t *testing.T, w *world) (*Volume, *leased) {
	e, l := w.open(t), &leased{alone: alone{epoch: 1}}
	cfg := w.config("a", 1)
	cfg.Policy.Ack, cfg.Policy.Flush = Local, Local
	v, err := e.Replicate(t.Context(), cfg, func(r *Replica, _ Held) Replicator {
		l.r = r
		return l
	})
	if err != nil {
		t.Fatal(err)
	}
	l.r.Serve(1, 0)
	synctest.Wait()
	put(t, v, 0, 4096, 1)
	return v, l
}

func TestNoAnswerWithoutALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		v, l := serveLeased(t, newWorld())
		defer closeEngine(t, v.e)
		for name, command := range map[string]func(context.Context) error{
			"read": func(ctx context.Context) error {
				b, err := v.Read(ctx, 0, 4096)
				if err == nil {
					b.Release()
				}
				return err
			},
			"flush":  v.Flush,
			"status": func(ctx context.Context) error { _, _, err := v.Mapped(ctx, 0, 4096); return err },
		} {
			l.lapsed.Store(true)
			if err := command(t.Context()); !errors.Is(err, ErrStandby) {
				t.Errorf("a %s without a lease: %v, want ErrStandby", name, err)
			}
			l.lapsed.Store(false)
			if err := command(t.Context()); err != nil {
				t.Errorf("a %s after the renewal: %v", name, err)
			}
		}
	})
}

// A write at `local` waits for nothing but the journal, which knows of neither leases nor epochs.
func TestWriteThatOutlastsItsLeaseIsInDoubt(t *testing.T) {
	for name, meanwhile := range map[string]func(*leased){
		"the lease lapses":  func(l *leased) { l.lapsed.Store(true) },
		"the epoch changes": func(l *leased) { l.r.Standby(); l.r.Serve(3, l.lsn) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld()
				v, l := serveLeased(t, w)
				defer closeEngine(t, v.e)
				stall, written := make(chan struct{}), make(chan error)
				var once sync.Once
				w.setFault(func(op string) error {
					if op == "syncdata" {
						once.Do(func() { <-stall })
					}
					return nil
				})
				go func() { written <- tryPut(t.Context(), v, 0, 4096, 2, false) }()
				synctest.Wait()
				meanwhile(l)
				synctest.Wait()
				close(stall)
				err := <-written
				doubt, ok := errors.AsType[*InDoubtError](err)
				if !ok {
					t.Fatalf("the write ended with %v, want an InDoubtError", err)
				}
				l.lapsed.Store(false)
				if got, err := v.Outcome(t.Context(), doubt.Attempt); got != OutcomeApplied || err != nil {
					t.Errorf("its outcome is %d (%v), want %d", got, err, OutcomeApplied)
				}
			})
		})
	}
}
