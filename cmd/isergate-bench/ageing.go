package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"time"

	"github.com/isergate/isergate/iser/initiator/bench"
)

const (
	cacheFill    = 0.9  // the data's share of the read cache
	minCacheFill = 0.85 // the share that each node must report after ageing

	// A node compacts if it writes so many bytes for each byte of the host. The journal alone
	// writes less than 1.07 for blocks of 64 KiB.
	minCopying = 1.15

	// Each step of ageing overwrites an eighth of the data volume.
	minAgeingSteps, maxAgeingSteps = 4, 32
	// A cache that was filled in order needs so many steps to reach its steady state.
	settlingSteps = 12
)

// canAge reports whether the data is large enough to leave the journal.
func (o *Options) canAge() bool { return o.Size >= 2*o.Journal }

// age overwrites the data volume in scattered order. On isergate, it continues until the counters show
// that all nodes compact their caches, and that the bucket is compacted.
func (s *site) age(ctx context.Context) error {
	if !s.o.canAge() {
		s.note("The data was not aged, because it is less than twice the journal.")
		return nil
	}
	if err := s.scatter(ctx, s.job(plain, 0), 8<<10, s.o.Size/32); err != nil {
		return err
	}
	amount := s.o.Size / 8
	for step := 1; ; step++ {
		before, err := s.cacheStates(ctx)
		if err := errors.Join(err, s.scatter(ctx, s.job(plain, 0), 64<<10, amount)); err != nil {
			return err
		}
		after, err := s.cacheStates(ctx)
		if err != nil {
			return err
		}
		evidence, missing := compacting(before, after, amount)
		s.ageingSteps++
		if settled := after == nil || s.ageingSteps >= settlingSteps; missing == nil && step >= minAgeingSteps && settled {
			s.say("aged by %d MiB of overwrites%s", int64(step)*amount>>20, evidence)
			return errors.Join(s.quiesce(ctx, s.job(plain, 0)), s.rest(ctx))
		}
		if step == maxAgeingSteps {
			return fmt.Errorf("the data is not aged after %d MiB of overwrites: %w%s", int64(step)*amount>>20, missing, evidence)
		}
	}
}

// rest waits, at most for the length of a workload, until the servers use less than a quarter of a core.
// A light workload would otherwise be charged with the work that ageing has left.
func (s *site) rest(ctx context.Context) error {
	const interval = 200 * time.Millisecond
	var last time.Duration
	for end := time.Now().Add(s.o.Time); time.Now().Before(end) && ctx.Err() == nil; time.Sleep(interval) {
		used, err := s.cpu()
		if err != nil || used-last < interval/4 {
			return err
		}
		last = used
	}
	return ctx.Err()
}

// scatter writes amount bytes to random places in each volume of a job.
func (s *site) scatter(ctx context.Context, j job, block int, amount int64) error {
	j.workload, j.amount = workload{pattern: bench.RandWrite, block: block, depth: max(1, 32/len(j.paths))}, amount
	_, err := j.run(ctx)
	return err
}

// cacheState is what ageing observes of one node. The last release has the same counters.
type cacheState struct {
	fill      float64 // resident data, as a share of the read cache
	files     float64 // bytes that the journal's directory occupies, which has the cache's segments
	written   float64 // bytes that the process has written to disk
	compacted float64 // bytes that compaction has uploaded since the fill
}

// cacheStates returns nothing for a peer, and for a small cache, which evicts instead of compacting.
func (s *site) cacheStates(ctx context.Context) (states []cacheState, _ error) {
	if s.smallCache {
		return nil, nil
	}
	for _, g := range s.nodes {
		metrics, err := g.metrics(ctx)
		if err != nil {
			return nil, err
		}
		files, err := allocated(filepath.Join(g.dir, "data", "journal"))
		if err != nil {
			return nil, err
		}
		states = append(states, cacheState{
			fill:      metrics.sum("isergate_volume_cache_resident_bytes") / float64(s.cacheBytes()),
			files:     float64(files),
			written:   g.process.io("write_bytes"),
			compacted: metrics.sum("isergate_bucket_bytes_total", `task="collect"`, `direction="up`) - g.compactedEarly,
		})
	}
	return states, nil
}

// ignoreEarlyCompaction leaves what the small volumes have caused so far out of the evidence.
func (s *site) ignoreEarlyCompaction(ctx context.Context) error {
	states, err := s.cacheStates(ctx)
	for i, state := range states {
		s.nodes[i].compactedEarly = state.compacted
	}
	return err
}

// compacting describes the nodes during amount bytes of overwrites, and says what an aged site would
// show in addition. The first node is the owner.
func compacting(before, after []cacheState, amount int64) (evidence string, missing error) {
	for i, now := range after {
		zeroed := max(0, now.files-before[i].files) // new segments are written once before their use
		copying := (now.written - before[i].written - zeroed) / float64(amount)
		evidence += fmt.Sprintf("; node %d is %.0f%% full and writes %.2f per byte", i+1, 100*now.fill, copying)
		switch {
		case now.fill < minCacheFill:
			missing = fmt.Errorf("the cache of node %d is not full", i+1)
		case copying < minCopying:
			missing = fmt.Errorf("node %d does not compact its cache", i+1)
		case i == 0 && now.compacted <= 0:
			missing = errors.New("compaction of the bucket has not begun")
		}
	}
	return evidence, missing
}

// lowestFill returns the fill of the emptiest cache, or 0 if cacheStates has none.
func (s *site) lowestFill(ctx context.Context) (lowest float64, _ error) {
	states, err := s.cacheStates(ctx)
	for i, state := range states {
		if i == 0 || state.fill < lowest {
			lowest = state.fill
		}
	}
	return lowest, err
}
