package cache

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

// commitBatched is Commit by way of Submit.
func commitBatched(ctx context.Context, l *Landing, fua bool) error {
	ready := make(chan bool, 1)
	batch, submitted, err := l.Submit(fua, func(reached bool) { ready <- reached })
	if err != nil {
		return err
	}
	if submitted {
		batch.Start()
		<-ready
	}
	return l.Commit(ctx, fua)
}

func submitBlock(t *testing.T, v *Volume, block int64, ready chan<- bool) (*Landing, Batch) {
	t.Helper()
	l, err := v.Reserve(t.Context(), block*4096, 4096)
	succeed(t, err)
	batch, submitted, err := l.Submit(false, func(reached bool) { ready <- reached })
	if !submitted {
		t.Fatalf("not submitted: %v", err)
	}
	return l, batch
}

// lagging is a Replicator whose test says what is committed.
type lagging struct {
	alone
	syncs int
}

func (l *lagging) Synced(uint64) { l.syncs++ }

func (l *lagging) serve(epoch uint64) {
	l.epoch = epoch
	l.r.Serve(epoch, l.lsn)
	for l.r.v.serving() != nil {
		time.Sleep(time.Millisecond)
	}
}

func withLaggingQuorum(t *testing.T, rule OnUnmet, f func(*testing.T, *Volume, *lagging)) {
	synctest.Test(t, func(t *testing.T) {
		w, rep := newWorld(), new(lagging)
		e, cfg := w.open(t), w.config("a", 1)
		defer closeEngine(t, e)
		cfg.Policy = Policy{Ack: Quorum, Flush: Quorum, OnUnmet: rule}
		v, err := e.Replicate(t.Context(), cfg, func(r *Replica, _ Held) Replicator {
			rep.r = r
			return rep
		})
		succeed(t, err)
		rep.serve(1)
		f(t, v, rep)
		rep.r.Standby()
	})
}

func TestBatchSharesASyncAndWaitsForQuorum(t *testing.T) {
	withLaggingQuorum(t, Block, func(t *testing.T, v *Volume, rep *lagging) {
		var writes [8]*Landing
		var batch Batch
		ready := make(chan bool, len(writes))
		for i := range writes {
			writes[i], batch = submitBlock(t, v, int64(i), ready)
			synctest.Wait()
		}
		batch.Start()
		if synctest.Wait(); rep.syncs != 1 {
			t.Errorf("%d syncs", rep.syncs)
		}
		for _, committed := range []int{0, 3, 8} {
			if rep.r.Committed(LSN(committed)); len(ready) != committed {
				t.Fatalf("%d writes are ready, and %d committed", len(ready), committed)
			}
		}
		for _, l := range writes {
			if !<-ready {
				t.Error("a committed write needs a worker")
			}
			succeed(t, l.Commit(t.Context(), false))
		}
	})
}

// Nobody starts these batches.
func TestBatchedWriteWithoutQuorumFollowsThePolicy(t *testing.T) {
	for rule, want := range map[OnUnmet]error{Block: ErrBusy, Error: ErrUnmet, Degrade: nil} {
		withLaggingQuorum(t, rule, func(t *testing.T, v *Volume, _ *lagging) {
			ready, began := make(chan bool, 1), time.Now()
			l, _ := submitBlock(t, v, 0, ready)
			if <-ready || time.Since(began) > 2*quorumPatience {
				t.Errorf("%s: reached, or handed back only after %s", rule, time.Since(began))
			}
			if err := l.Commit(t.Context(), false); !errors.Is(err, want) || v.Status().ContractMet {
				t.Errorf("%s: %v, contract met: %t", rule, err, v.Status().ContractMet)
			}
		})
	}
}

// In a later term, the committed record at the write's LSN may be another owner's.
func TestBatchedWriteOfAnEarlierTermIsInDoubt(t *testing.T) {
	withLaggingQuorum(t, Block, func(t *testing.T, v *Volume, rep *lagging) {
		ready := make(chan bool, 1)
		l, batch := submitBlock(t, v, 0, ready)
		batch.Start()
		synctest.Wait()
		rep.r.Standby()
		rep.r.Committed(1)
		<-ready
		err := l.Commit(t.Context(), false)
		if doubt, ok := errors.AsType[*InDoubtError](err); !ok || doubt.Attempt.LSN != 1 {
			t.Errorf("got %v", err)
		}
	})
}
