// Package campaign runs seeded sequences of operator actions and accidents against gateways that run
// as child processes. It uses only what an operator has: the admin API, iSCSI and the file system.
// It covers what the simulation in package gateway lacks: kill -9, full and tampered file systems,
// offline commands and missing keys. Its other commands build the states that those faults strike.
//
// After every action each site must serve the right data, or refuse or report a loss with the cause.
// A refusal or loss that no earlier action explains is a failure too. A sequence ends by restoring
// every bucket on an empty gateway, which has only the owner's master keys and must take new writes.
// The seed fixes the random choices, not the gateways' timing.
package campaign

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	actionsPerSequence = 10
	clusterEvery       = 41 // seeds 1, 42, 83 and so on have a site of three nodes; a prime, so that it meets every opening
	concurrency        = 12 // sequences mostly wait
	timeout            = time.Minute
	seedsForAllActions = 300
)

// TestOperatorActions runs the seeds that ISERGATE_SEEDS names: a count, or a range such as 7-7.
func TestOperatorActions(t *testing.T) {
	t.Parallel()
	first, last := testtier.Seeds(t, testtier.System.Pick(3, 5), testtier.System.Pick(3, 6), 2000)
	if testing.Short() && first == 1 && last > 1 {
		first++ // no cluster
	}
	total := newTally(t, fmt.Sprintf("seeds %d to %d", first, last))
	if cannotMount != nil {
		t.Log("skipping the full store and the full data disk:", cannotMount)
	}
	run, wait := subtests(t)
	for seed := first; seed <= last; seed++ {
		run(fmt.Sprint("seed=", seed), func(t *testing.T) { runSequence(t, seed, total) })
	}
	wait()
	for _, a := range actions {
		if total.counts["sequences"] >= seedsForAllActions && total.counts["action: "+a.name] == 0 && !a.skipped() {
			t.Errorf("no sequence ran the action %q", a.name)
		}
	}
}

// subtests returns a function that starts subtests, more at a time than -parallel would allow.
func subtests(t *testing.T) (run func(string, func(*testing.T)), wait func()) {
	slots := make(chan struct{}, concurrency)
	var running sync.WaitGroup
	return func(name string, f func(*testing.T)) {
		slots <- struct{}{}
		running.Go(func() {
			defer func() { <-slots }()
			t.Run(name, f)
		})
	}, running.Wait
}

// tally counts actions and outcomes over all sequences.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
}

// newTally returns a tally that is logged when the test ends.
func newTally(t *testing.T, title string) *tally {
	total := &tally{counts: map[string]int{}}
	t.Cleanup(func() {
		report := "campaign: " + title
		for _, what := range slices.Sorted(maps.Keys(total.counts)) {
			report += fmt.Sprintf("\n%6d %s", total.counts[what], what)
		}
		t.Log(report)
	})
	return total
}

// sequence is the world of one seed: one main volume, two sites, and the buckets they have used.
type sequence struct {
	*testing.T
	rng     *rand.Rand
	dir     string
	paths   int
	total   *tally
	trace   trace
	sites   [2]*site
	buckets []*bucket
	written []content // every state of the volume is a prefix of one of these

	encrypted       bool
	snapshotContent map[string]content // of every snapshot that was asked for
	luns            uint16             // the highest number used
	hadOutage       bool               // a gateway may still take a bucket for unreachable
}

func newSequence(t *testing.T, seed uint64, total *tally) *sequence {
	q := &sequence{T: t, rng: rand.New(rand.NewPCG(seed, 0)), dir: scratchDir(t), total: total, snapshotContent: map[string]content{}}
	t.Cleanup(func() {
		if t.Failed() {
			t.Logf("actions and warnings:\n%s", &q.trace)
		}
	})
	return q
}

func runSequence(t *testing.T, seed uint64, total *tally) {
	nodes := 1
	if seed%clusterEvery == 1 {
		nodes = 3
	}
	q := newSequence(t, seed, total)
	home := q.newBucket()
	q.buckets = []*bucket{home}
	q.sites = [2]*site{q.newSite("A", nodes, home), q.newSite("B", 1, home)}
	opening := openings[(seed-1)%uint64(len(openings))]
	q.encrypted = q.rng.IntN(2) == 0 || opening.needs == encryption
	a := q.sites[0]
	a.note("sequences", "nodes:", nodes, "encrypted:", q.encrypted)
	if a.clustered() {
		a.note("sequences with a cluster")
	}
	a.create()
	if !opening.skipped() && !a.perform(opening) {
		t.Fatalf("the action %q does not apply to a new site", opening.name)
	}
	for done := 1; done < actionsPerSequence && slices.ContainsFunc(q.buckets, (*bucket).live); {
		if pick(q, q.sites[:]...).perform(q.pickAction()) {
			done++
		}
	}

	for _, s := range q.sites {
		s.check()
		s.barrier()
		s.stop()
	}
	for _, b := range q.buckets {
		q.rebuildFrom(b)
	}
}

// perform runs an action if it applies, then judges both sites and writes to them.
func (s *site) perform(a action) bool {
	if !a.do(s) {
		return false
	}
	s.note("action: " + a.name)
	for _, s := range s.sites {
		if s.check(); s.holds && s.rng.IntN(3) > 0 {
			s.write(1 + s.rng.IntN(3))
		}
	}
	return true
}

// rebuildFrom restores everything in a bucket on an empty gateway, and puts it back in service.
func (q *sequence) rebuildFrom(b *bucket) {
	s := q.newSite("final", 1, b)
	defer s.stop()
	if b.live() {
		s.restore(b)
		s.readSnapshots()
		s.write(1)
		s.barrier()
	}
	for _, v := range b.sides {
		s.restoreSide(v)
	}
}

func pick[T any](q *sequence, from ...T) T { return from[q.rng.IntN(len(from))] }

func (q *sequence) must(err error) {
	q.Helper()
	if err != nil {
		q.Fatal(err)
	}
}

// eventually polls until f succeeds, and fails the sequence with its last error after the timeout.
func (q *sequence) eventually(f func() error) {
	q.Helper()
	deadline := time.Now().Add(timeout)
	for pause := backoff.New(time.Millisecond, 200*time.Millisecond); ; {
		err := f()
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			q.Fatal(err)
		}
		time.Sleep(pause.Next())
	}
}

// note records an action or outcome.
func (s *site) note(what string, detail ...any) {
	fmt.Fprintln(&s.trace, append([]any{"==", s.name, what}, detail...)...)
	s.total.mu.Lock()
	defer s.total.mu.Unlock()
	s.total.counts[what]++
}

// trace interleaves the actions of a sequence with the logs of its gateways.
type trace struct {
	mu   sync.Mutex
	text strings.Builder
}

func (t *trace) Write(p []byte) (int, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.Write(p)
}

func (t *trace) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.text.String()
}
