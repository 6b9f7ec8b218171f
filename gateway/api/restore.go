package api

import (
	"context"
	"sync"

	"golang.org/x/sync/errgroup"
)

// RestoreEach sends restore requests in their order, up to parallel at a time. It reports each
// outcome with the index of its request; the calls of report do not overlap. A failure does not
// stop the others. Once ctx ends, no further request is sent.
func RestoreEach(ctx context.Context, s Service, requests []RestoreVolume, parallel int, report func(int, Restored, error)) {
	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(max(parallel, 1))
	for i, r := range requests {
		group.Go(func() error {
			if ctx.Err() == nil {
				restored, err := s.RestoreVolume(ctx, r)
				mu.Lock()
				defer mu.Unlock()
				report(i, restored, err)
			}
			return nil
		})
	}
	_ = group.Wait() // no function fails
}

// RestoreParallel keeps the default number of bucket requests in flight during RestoreEach.
const RestoreParallel = 32
