package cache

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

func TestContractAtFullBudget(t *testing.T) {
	const size, limit = 12 << 10, 256 << 10 // 21 writes fit, and leave 4 KiB
	for _, rule := range []OnUnmet{Block, Error, Degrade} {
		for _, remedy := range []string{"drain", "raise the budget"} {
			t.Run(rule.String()+"/"+remedy, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					w := newWorld()
					o := w.options(t)
					o.DirtyBudget = limit
					var changes atomic.Int32
					o.Events = func(e Event) {
						if e.Type == "contract_unmet" || e.Type == "contract_met" {
							changes.Add(1)
						}
					}
					e, err := Open(t.Context(), o)
					succeed(t, err)
					defer closeEngine(t, e)
					cfg, bucket := w.config("a", 1), faulty.Wrap(w.bucket)
					cfg.Bucket, cfg.Policy.OnUnmet = bucket, rule
					v := create(t, e, cfg)
					want := func(when string, met bool, events int32) {
						t.Helper()
						synctest.Wait()
						if got := v.Status().ContractMet; got != met || changes.Load() != events {
							t.Fatalf("%s: met %v after %d events, want %v after %d", when, got, changes.Load(), met, events)
						}
					}
					refuse := func() {
						t.Helper()
						if err := tryPut(t.Context(), v, 0, size, 2, false); !errors.Is(err, ErrBusy) && !errors.Is(err, ErrBudget) {
							t.Fatalf("write at a full budget: %v", err)
						}
					}

					bucket.Down(objectstore.ErrUnknown)
					for i := range int64(limit / size) {
						put(t, v, i*size, size, 1)
					}
					for range 7 {
						refuse()
						time.Sleep(o.UnmetAfter)
					}
					want("while the initiator retries", false, 1)
					time.Sleep(5 * time.Minute)
					want("after the initiator gave up", false, 1)
					put(t, v, 0, 4096, 3)
					want("after a smaller write", false, 1)
					refuse()

					if remedy == "drain" {
						bucket.Down(nil)
						for v.Status().DirtyBytes > 0 {
							time.Sleep(100 * time.Millisecond)
						}
					} else {
						succeed(t, v.SetPolicy(cfg.Policy, 16<<20, false))
						put(t, v, 0, size, 4)
						want("soon after a refusal", false, 1)
						time.Sleep(2*o.CommandWait + o.UnmetAfter)
					}
					want("after the remedy", true, 2)
				})
			})
		}
	}
}

// A flush that fails while the budget is full keeps the contract unmet once there is room again.
func TestContractWaitsForHighestFailedLevel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld()
		o := w.options(t)
		o.DirtyBudget = 256 << 10
		e, err := Open(t.Context(), o)
		succeed(t, err)
		defer closeEngine(t, e)
		cfg, bucket := w.config("a", 1), faulty.Wrap(w.bucket)
		cfg.Bucket, cfg.Policy = bucket, Policy{Ack: Local, Flush: Object, OnUnmet: Error}
		v := create(t, e, cfg)
		bucket.Down(objectstore.ErrUnknown)
		for err == nil {
			err = tryPut(t.Context(), v, 0, 64<<10, 1, false)
		}
		if flush := v.Flush(t.Context()); !errors.Is(err, ErrBudget) || !errors.Is(flush, ErrUnmet) {
			t.Fatalf("write: %v; flush: %v", err, flush)
		}
		succeed(t, v.SetPolicy(cfg.Policy, 16<<20, false))
		time.Sleep(time.Minute)
		if v.Status().ContractMet {
			t.Fatal("contract met while flushes cannot reach the bucket")
		}
		bucket.Down(nil)
		time.Sleep(time.Minute)
		if s := v.Status(); !s.ContractMet {
			t.Fatalf("after the outage: %s", s.Reason)
		}
	})
}
