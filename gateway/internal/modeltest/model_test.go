package modeltest

import (
	"fmt"
	"maps"
	"os"
	"runtime"
	"runtime/debug"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/internal/replay"
	"github.com/isergate/isergate/internal/testtier"
)

// By default a campaign runs leastSeeds, and then up to defaultSeeds until it has exercised all that
// it requires.
const (
	leastSeeds   = 15
	defaultSeeds = 60
)

type campaign struct {
	steps            []step
	length           int
	oldestLevel      int32
	finish           func(*world)
	begin, afterStep func(*world) // may be nil
	required         []string     // what defaultSeeds seeds must have exercised
}

func TestCollection(t *testing.T) {
	campaign{
		steps: volumeSteps, length: 60, oldestLevel: 2, finish: (*world).discardAll,
		required: []string{
			"write", "trim", "crash", "restore", "upgrade from level 2", "upgrade from level 3", "stalled owner", "failover to a lagging replica",
			"data on a collected key", "late DELETE",
			"summed map", "relocation", "collected object", "collected format 2 object",
			"read of collected data", "compressed object", "encrypted object", "audit", "read from the older checkpoint",
			"separate map part", "fetched map part", "read of a layer file", "background merge",
		},
	}.run(t)
}

func (c campaign) run(t *testing.T) {
	// One thread is faster in simulated time, and repeats a seed more closely.
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	if os.Getenv("GOGC") == "" {
		defer debug.SetGCPercent(debug.SetGCPercent(400))
	}
	first, last := testtier.Seeds(t, 4, defaultSeeds, 10_000)
	counts := map[string]int{}
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			replay.Seed(t, seed)
			synctest.Test(t, func(t *testing.T) { c.play(newWorld(t, seed, c.oldestLevel, counts)) })
		})
		exercised := !slices.ContainsFunc(c.required, func(what string) bool { return counts[what] == 0 })
		if exercised && seed >= leastSeeds && !testtier.Any() {
			last = seed
		}
	}
	var summary strings.Builder
	for _, what := range slices.Sorted(maps.Keys(counts)) {
		fmt.Fprintf(&summary, "\n%9d %s", counts[what], what)
	}
	t.Logf("campaign: seeds %d to %d%s", first, last, &summary)
	if last-first >= 500 && c.length >= 60 { // few seeds have these, and hardly any short ones
		c.required = append(c.required, "fence on a collected key", "relocation of an overwritten block")
	}
	for _, what := range c.required {
		if counts[what] == 0 && last-first+1 >= defaultSeeds && !t.Failed() {
			t.Errorf("never exercised: %s", what)
		}
	}
}

func (c campaign) play(w *world) {
	var deck []step
	for _, s := range c.steps { // each seed has its own mix
		deck = append(deck, slices.Repeat([]step{s}, s.weight*pick(w, 1, 1, 3))...)
	}
	w.create()
	if c.begin != nil {
		c.begin(w)
	}
	for range c.length {
		s, v := pick(w, deck...), pick(w, w.volumes...)
		w.tracef("%s: %s on node%d at LSN %d", s.name, v.config.Name, v.owner, v.served().LastLSN())
		s.run(w, v)
		time.Sleep(w.upTo(pick(w, time.Millisecond, 20*time.Millisecond, 150*time.Millisecond)))
		synctest.Wait()
		if w.checkStatus(); c.afterStep != nil {
			c.afterStep(w)
		}
	}
	w.tracef("the faults end")
	w.store.heal()
	w.store.deliverLate(100)
	for _, v := range w.volumes {
		w.checkOwner(v)
		w.upload(v)
		w.checkBucket(v)
	}
	c.finish(w)
}
