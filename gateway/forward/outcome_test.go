package forward

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

func (v *volume) Hold(ctx context.Context) { v.at.forwarder.Hold(ctx, v) }

func (v *volume) Confirm(ctx context.Context, n scsi.Nexus, cause error) error {
	return v.at.forwarder.Confirm(ctx, v, n, cause)
}

// fixedLog gives one answer to every query.
type fixedLog struct {
	answer cache.Outcome
	asked  cache.Attempt
}

func (*fixedLog) LastLSN() cache.LSN { return 42 }

func (l *fixedLog) Outcome(_ context.Context, _ scsi.Nexus, a cache.Attempt) (cache.Outcome, error) {
	l.asked = a
	return l.answer, nil
}

func (f *farm) answer(o cache.Outcome) *fixedLog {
	log := &fixedLog{answer: o}
	for _, n := range f.nodes {
		n.owner.Logs = func(uuid.UUID) Log { return log }
		n.forwarder.opt.Logs = n.owner.Logs
	}
	return log
}

var answers = map[cache.Outcome]status{
	cache.OutcomeApplied:    good,
	cache.OutcomeNotApplied: {Status: scsi.Busy},
	cache.OutcomeUnknown:    unknown,
}

// loseWrite forwards a write from node 1 to node 0, which dies while it commits.
func (f *farm) loseWrite(data []byte, nextOwner int) status {
	v := f.newDisk(0, 2048)
	p, ended := v[1].path("a"), make(chan status)
	p.read(f.t.Context(), 0, blockSize)
	h := v[0].hold()
	defer close(h.open)
	go func() {
		ended <- p.once(f.t.Context(), scsitest.NewData(data, 0), cdb16(0x8A, 5, len(data)/blockSize)...)
	}()
	<-h.entered
	v[0].move(f.nodes[nextOwner])
	f.cut()
	return <-ended
}

func TestLostWriteEndsWithItsOutcome(t *testing.T) {
	for outcome, want := range answers {
		for nextOwner, blocks := range map[int]int{1: 1, 2: 70} {
			synctest.Test(t, func(t *testing.T) {
				f, data := newFarm(t, 3), bytes.Repeat([]byte{1}, blocks*blockSize)
				log := f.answer(outcome)
				if got := f.loseWrite(data, nextOwner); got != want {
					t.Errorf("outcome %d at node %d: %v, want %v", outcome, nextOwner, got, want)
				}
				if want := (cache.Attempt{Epoch: 1, After: 42, LBA: 5, Blocks: uint64(blocks), Sum: xxh3.Hash(data)}); log.asked != want {
					t.Errorf("the owner was asked about %+v, want %+v", log.asked, want)
				}
			})
		}
	}
}

func TestLongWriteIsCleared(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		if got := newFarm(t, 3).loseWrite(make([]byte, scsi.MaxLanding+blockSize), 2); got.sense != "06/2F/02" {
			t.Errorf("a write that was interrupted after its first piece: %v", got)
		}
	})
}

// A write on the owner itself is not answered while the volume has no owner.
func TestInterruptedWriteIsHeld(t *testing.T) {
	for outcome, want := range answers {
		testHeld(t, &cache.InDoubtError{Err: scsi.ErrStandby}, scsitest.OpCommit, outcome, want)
	}
	testHeld(t, scsi.ErrTransition, scsitest.OpReserve, cache.OutcomeUnknown, status{Status: scsi.Busy})
}

func testHeld(t *testing.T, cause error, at scsitest.Op, outcome cache.Outcome, want status) {
	synctest.Test(t, func(t *testing.T) {
		f := newFarm(t, 2)
		f.answer(outcome)
		v := f.newDisk(0, 64)[0]
		const gap = 5 * time.Second
		v.medium.Before = func(_ context.Context, op scsitest.Op, _ scsi.Extent) error {
			if op != at {
				return nil
			}
			v.move(nil)
			time.AfterFunc(gap, func() { v.move(f.nodes[1]) })
			return cause
		}
		began := time.Now()
		if got := v.path("a").write(t.Context(), 0, make([]byte, blockSize)); got != want || time.Since(began) < gap {
			t.Errorf("%v at %s, outcome %d: %v after %v, want %v after %v", cause, at, outcome, got, time.Since(began), want, gap)
		}
	})
}
