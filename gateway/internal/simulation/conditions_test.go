package simulation

import (
	"bytes"
	"slices"
	"strings"
	"time"
)

// proofsExpire is longer than a node relies on a proof of conditional writes.
const proofsExpire = 70 * time.Second

// mayLoseConditions waits for other faults to end, because a site that is cut off from a store would not
// learn that it has recovered.
func (t simTurn) mayLoseConditions() bool {
	return t.seed >= firstSlowSeed && len(t.liveCopies()) > 0 && !slices.ContainsFunc(t.sites, (*modelSite).impaired)
}

// loseConditions has a store ignore conditional writes for a while. A host writes at once, perhaps at
// a former owner, and again when every site must have stopped its uploads.
func (t simTurn) loseConditions() {
	b := oneOf(t.simulation, t.buckets[:]...)
	t.c = oneOf(t.simulation, t.liveCopies()...)
	t.did(nil, b.name)
	time.Sleep(proofsExpire) // the manual excepts a change within a minute of a takeover
	t.site.outages = append(t.site.outages, b)
	b.shared.IgnoresConditions.Store(true)
	write := func() {
		t.observe(t.site)
		if slices.Contains(t.liveCopies(), t.c) {
			t.perform("write", simTurn.write)
		}
	}
	write()
	time.Sleep(proofsExpire)
	before := b.shared.Backup()
	write()
	time.Sleep(10 * time.Second)
	for key, body := range b.shared.Backup() {
		if strings.HasPrefix(key, "volumes/") && !bytes.Equal(body, before[key]) {
			t.failf("%s was put to bucket %s, which ignores conditional writes", key, b.name)
		}
	}
	t.checkBuckets()
	b.shared.IgnoresConditions.Store(false)
	time.Sleep(2 * proofsExpire)
	t.site.endOutages()
	t.counts["stores that lost their conditional writes"]++
}
