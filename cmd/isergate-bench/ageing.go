package main

import (
	"context"

	"github.com/isergate/isergate/iser/initiator/bench"
)

// canAge reports whether the data is large enough to leave the journal.
func (o *Options) canAge() bool { return o.Size >= 2*o.Journal }

// age overwrites the data volume in scattered order, and waits for the collection that follows.
// The amount is fixed, so that two binaries start from the same history whatever their caches keep.
func (s *site) age(ctx context.Context) error {
	s.layout = scattered
	if !s.o.canAge() {
		s.note("The data was not aged, because it is less than twice the journal.")
		return nil
	}
	amount := s.o.Size / 2
	if s.peer == "" && s.fill() < 1 { // a cache that was filled in order copies more at first
		amount *= 3
	}
	if err := s.job(plain, 0).scattering(8<<10, s.o.Size/32).complete(ctx); err != nil {
		return err
	}
	j := s.job(plain, 0).scattering(64<<10, amount)
	if err := j.complete(ctx); err != nil {
		return err
	}
	s.say("aged by %d MiB of overwrites", amount>>20)
	return s.finish(ctx, j)
}

// scattering returns a job that writes amount bytes to random places in each of its volumes.
func (j job) scattering(block int, amount int64) job {
	j.workload, j.amount = workload{pattern: bench.RandWrite, block: block, depth: max(1, 32/len(j.paths))}, amount
	return j
}

// lowestFill returns the share of the emptiest read cache that holds data, or 0 for a peer.
func (s *site) lowestFill(ctx context.Context) (lowest float64, _ error) {
	for i, g := range s.nodes {
		metrics, err := g.metrics(ctx)
		if err != nil {
			return 0, err
		}
		fill := metrics.sum("isergate_volume_cache_resident_bytes") / float64(s.cacheBytes())
		if i == 0 || fill < lowest {
			lowest = fill
		}
	}
	return lowest, nil
}
