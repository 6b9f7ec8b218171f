package volume

import (
	"context"
	"sync"
	"time"
)

// repairKeysTimeout bounds the delay of a stop by a slow bucket.
const repairKeysTimeout = 2 * time.Second

// RepairKeys replaces lost wrapped keys before a stop discards the data keys in memory.
func (s *Set) RepairKeys(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, repairKeysTimeout)
	defer cancel()
	var checks sync.WaitGroup
	for _, v := range s.All() {
		if engine, entry := v.Engine(), v.Entry(); engine != nil && entry.Encrypted && entry.Deleting == nil && v.Copy.Owned(ctx) {
			checks.Go(func() { _ = engine.RepairKey(ctx) }) // it raises an event
		}
	}
	checks.Wait()
}
