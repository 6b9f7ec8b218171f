package cluster

import (
	"math/rand/v2"
	"runtime"
	"testing"
	"testing/synctest"
	"time"
)

func TestRoundsMeetWhateverTheClocksShow(t *testing.T) {
	const interval = 500 * time.Millisecond
	random, now := rand.New(rand.NewPCG(1, 2)), time.Now()
	for range 1000 {
		var r rounds
		ahead := time.Duration(random.Int64N(int64(48*time.Hour))) - 24*time.Hour
		r.ahead.Store(int64(ahead))
		last := now.Add(time.Duration(random.Int64N(int64(time.Minute))))
		next := r.next(last, interval)
		if gap := next.Sub(last); gap < interval/4 || gap > interval*5/4 {
			t.Fatalf("the next renewal follows after %v", gap)
		}
		if shown := next.Round(0).Add(ahead); !shown.Equal(shown.Truncate(interval)) {
			t.Fatalf("the leader's clock shows %v", shown)
		}
	}
}

func TestIdleNodesShareTheirAppends(t *testing.T) {
	// With several threads, Raft may wake between two entries of a round, and append it in two parts.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		const count = 100
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		entries, appends := leader.raft().LastIndex(), leader.disk.appends.Load()
		time.Sleep(count * leader.opt.Lease / 4)
		entries, appends = leader.raft().LastIndex()-entries, leader.disk.appends.Load()-appends
		if entries < 3*(count-1) || appends > count*5/4 {
			t.Errorf("%d rounds had %d entries in %d appends", count, entries, appends)
		}
	})
}

// A node that is down holds up no renewal for long, and none at all once its lease has expired.
func TestRoundDoesNotWaitForAnAbsentNode(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		without(f.nodes, leader)[0].isolate(true)
		for began := time.Now(); time.Since(began) < 3*leader.opt.Lease; time.Sleep(heartbeat / 10) {
			if left := leader.member.Lease().Left(time.Now()); left < leader.opt.Lease*2/3 {
				t.Fatalf("only %v is left of the leader's lease", left)
			}
		}
	})
}
