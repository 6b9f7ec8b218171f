package cache

import (
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
)

// leaseHolder is a Replicator whose lease the test controls.
type leaseHolder struct {
	alone
	leased atomic.Bool
}

func (l *leaseHolder) Current() error {
	if !l.leased.Load() {
		return ErrStandby
	}
	return nil
}

// An owner finds a later epoch in the bucket. Without a lease, that may be the work of its successor.
// Only a lease proves that it has none, and so that the site was set back.
func TestOnlyALeaseProvesASetBack(t *testing.T) {
	for _, renews := range []bool{false, true} {
		t.Run(fmt.Sprint("renews=", renews), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				bucket := newWorld().bucket
				serve := func(node byte, epoch uint64, leased bool) (*leaseHolder, *Volume) {
					w := newWorld()
					w.bucket = bucket
					opt := w.options(t)
					opt.Node = uuid.UUID{node}
					e, err := Open(t.Context(), opt)
					succeed(t, err)
					l := &leaseHolder{alone: alone{epoch: epoch}}
					l.leased.Store(leased)
					v, err := e.Replicate(t.Context(), w.config("a", 1), func(r *Replica, _ Held) Replicator {
						l.r = r
						return l
					})
					succeed(t, err)
					l.r.Serve(epoch, 0)
					time.Sleep(time.Minute)
					return l, v
				}
				_, successor := serve(7, 5, true)
				defer closeEngine(t, successor.e)
				late, v := serve(8, 3, false)
				defer closeEngine(t, v.e)
				if err := v.Serving(); !errors.Is(err, ErrStandby) {
					t.Fatalf("without a lease: %v", err)
				}
				if renews {
					late.leased.Store(true)
				} else {
					late.r.Standby()
				}
				time.Sleep(time.Minute)
				if err := v.Serving(); errors.Is(err, ErrSetBack) != renews {
					t.Fatalf("in the end: %v", err)
				}
			})
		})
	}
}
