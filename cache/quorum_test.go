package cache

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestTooFewCopiesFollowThePolicy(t *testing.T) {
	for rule, want := range map[OnUnmet]error{Block: ErrBusy, Error: ErrUnmet, Degrade: nil} {
		synctest.Test(t, func(t *testing.T) {
			w, rep, ctx := newWorld(), new(lagging), t.Context()
			e, cfg := w.open(t), w.config("a", 1)
			defer closeEngine(t, e)
			cfg.Policy = Policy{Ack: Quorum, Flush: Quorum, OnUnmet: rule}
			v := rep.alone.open(t, e, cfg) // it commits whatever this node has synced
			rep.r.SetCopies(1, 2)
			rep.serve(1)
			defer rep.r.Standby()
			write := func() error {
				l, err := v.Reserve(ctx, 0, 4096)
				succeed(t, err)
				return commitBatched(ctx, l, false)
			}
			if v.Status().ContractMet {
				t.Errorf("%s: the contract is met with one copy", rule)
			}
			for i := range 3 {
				began := time.Now()
				if err := write(); !errors.Is(err, want) {
					t.Errorf("%s: a write returns %v, want %v", rule, err, want)
				}
				if took := time.Since(began); rule == Degrade && i > 0 && took > time.Second {
					t.Errorf("a degraded write waits %s", took)
				}
			}
			if err := v.Flush(ctx); !errors.Is(err, want) {
				t.Errorf("%s: a flush returns %v, want %v", rule, err, want)
			}
			succeed(t, v.Resize(ctx, 2*cfg.SizeBytes)) // notes and uploads go on
			succeed(t, v.Wait(ctx, Object))
			short, cancel := context.WithTimeout(ctx, time.Second)
			defer cancel()
			if err, s := v.Wait(short, Quorum), v.Status(); err == nil || s.ContractMet || s.Watermarks.Quorum.LSN != 0 {
				t.Errorf("%s: the barrier returns %v, contract met: %t, %+v", rule, err, s.ContractMet, s.Watermarks)
			}

			rep.r.SetCopies(2, 2)
			succeed(t, v.Wait(ctx, Quorum))
			if s := v.Status(); !s.ContractMet {
				t.Errorf("%s: with two copies: %s", rule, s.Reason)
			}
			succeed(t, write())
		})
	}
}
