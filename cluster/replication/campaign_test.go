package replication

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// counter is something that runs of the simulation do.
type counter int

const (
	steps counter = iota
	writes
	acked
	reads
	epochs
	takeovers
	resumed
	yields
	handedOver
	dropped
	admitted
	givenUp
	moves
	leases
	releases
	loads
	crashes
	diedHalfway
	writesLost
	wipes
	partitions
	isolations
	leaders
	messagesLost
	messagesRepeated
	messagesReordered
	messagesHeldBack
	messagesLate
	changesLost
	changesRefused
	threeEpochs
	shrunkAndGrown
	returned
	returnedAndOwns
	reverts
	deferred
	counters
)

var counterNames = [counters]string{
	"steps", "writes", "acknowledged", "reads", "epochs", "takeovers", "resumed", "asked to hand over", "handed over", "dropped from the in-sync set", "admitted", "proposals given up", "placements changed",
	"leases", "journals released", "loads from the bucket", "crashes", "crashes halfway", "unsynced writes lost", "disks lost", "one-way partitions", "nodes cut off", "new leaders",
	"messages lost", "repeated", "reordered", "held back", "late", "proposals lost", "refused",
	"runs with writes acknowledged in three epochs", "shrunk and grown", "nodes admitted without what they had lost", "that then acknowledged writes as owners",
	"starts from an earlier disk", "newer peers proposed by such nodes",
}

type tally [counters]int

func (c *tally) String() string {
	var s []string
	for i, n := range c {
		s = append(s, fmt.Sprintf("%d %s", n, counterNames[i]))
	}
	return strings.Join(s, ", ")
}

// TestSimulation runs many seeds, names all that break a rule, and tells the story of the first.
func TestSimulation(t *testing.T) {
	from, to := testtier.Seeds(t, 500, 4000, 210_000)
	if from == to {
		w := simulate(from, true)
		t.Logf("the story of seed %d:\n%s", from, strings.Join(w.story, "\n"))
	}
	var next atomic.Uint64
	next.Store(from)
	var mu sync.Mutex // guards total and failed
	failed := map[uint64]string{}
	var total tally
	var workers sync.WaitGroup
	for range runtime.GOMAXPROCS(0) {
		workers.Go(func() {
			var sum tally
			for seed := next.Add(1) - 1; seed <= to; seed = next.Add(1) - 1 {
				w := simulate(seed, false)
				for i, n := range w.count {
					sum[i] += n
				}
				if w.wrong != "" {
					mu.Lock()
					failed[seed] = w.wrong
					mu.Unlock()
				}
			}
			mu.Lock()
			defer mu.Unlock()
			for i, n := range sum {
				total[i] += n
			}
		})
	}
	workers.Wait()
	for i, seed := range slices.Sorted(maps.Keys(failed)) {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			t.Error(failed[seed])
			if i == 0 {
				story := simulate(seed, true).story
				t.Logf("the end of the story:\n%s", strings.Join(story[max(0, len(story)-150):], "\n"))
			}
		})
	}
	t.Logf("campaign: %d seeds: %v", to-from+1, &total)
	for i, n := range total { // safety is not for want of trying
		if n == 0 && to-from >= 499 {
			t.Errorf("never happened: %s", counterNames[i])
		}
	}
}
