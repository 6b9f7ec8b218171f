package cache

import (
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
)

// syncingStore counts syncs of 1 ms, which all batches share that arrive at the same time.
type syncingStore struct {
	homemap.Store

	mu      sync.Mutex
	syncs   map[time.Time]bool
	batches int
	during  func() // if set, runs within each batch
}

func (s *syncingStore) Apply(id uuid.UUID, b *homemap.Batch) error {
	s.mu.Lock()
	s.syncs[time.Now()] = true
	s.batches++
	during := s.during
	s.mu.Unlock()
	if during != nil {
		during()
	}
	time.Sleep(time.Millisecond)
	return s.Store.Apply(id, b)
}

// count returns the syncs and batches since the last call.
func (s *syncingStore) count() (syncs, batches int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	syncs, batches = len(s.syncs), s.batches
	s.syncs, s.batches = map[time.Time]bool{}, 0
	return syncs, batches
}

func TestMapsAreSavedTogether(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const volumes = 100
		w := newWorld()
		o := w.options(t)
		store := &syncingStore{Store: o.HomeStore, syncs: map[time.Time]bool{}}
		o.HomeStore, o.Collection.Manual, o.SegmentBytes, o.JournalBytes = store, true, 4<<20, 16<<20
		e, err := Open(t.Context(), o)
		succeed(t, err)
		var all []*Volume
		for i := range byte(volumes) {
			all = append(all, create(t, e, w.config("v", i+1)))
		}
		if _, batches := store.count(); batches != volumes {
			t.Errorf("%d batches for %d new volumes", batches, volumes)
		}
		for _, v := range all {
			put(t, v, 0, 4096, 1)
		}
		time.Sleep(time.Second)
		store.count()
		succeed(t, e.Drain(t.Context()))
		if syncs, batches := store.count(); syncs != 1 || batches != volumes {
			t.Errorf("releasing a segment took %d syncs of %d batches", syncs, batches)
		}
		for _, v := range all {
			put(t, v, 0, 4096, 2)
		}
		closeEngine(t, e)
		if syncs, _ := store.count(); syncs > 2 {
			t.Errorf("closing took %d syncs", syncs)
		}
	})
}

// The map has over 1 MiB of pages, and every segment changes all of them. Another volume dirties as
// many pages during each save, which must not make that save look small.
func TestRandomWritesSaveTheMapSeldom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pages = 10
		w := newWorld()
		o := w.options(t)
		store := &syncingStore{Store: o.HomeStore, syncs: map[time.Time]bool{}}
		o.HomeStore, o.Collection.Manual, o.CheckpointObjects = store, true, 1<<20
		o.MapMemoryBytes, o.JournalBytes, o.MaxObjectBytes = 16<<20, 32<<20, 1<<20
		e, err := Open(t.Context(), o)
		succeed(t, err)
		defer closeEngine(t, e)
		cfg := w.config("a", 1)
		cfg.SizeBytes = pages << 22
		v := create(t, e, cfg)
		fill := func(v *Volume, from int64) {
			for off := from; off < from+cfg.SizeBytes; off += 1024 { // 4096 extents a page
				if err := v.home.Map.Insert(extent.Extent{Start: uint64(off) / sectorBytes, Sectors: 1, Kind: extent.Data, Loc: extent.Location{Epoch: 1}}); err != nil {
					t.Error(err)
					return
				}
			}
		}
		fill(v, 0)
		large := w.config("b", 2)
		large.SizeBytes = 2 * cfg.SizeBytes
		other, filled := create(t, e, large), int64(0)
		store.mu.Lock()
		store.during = func() {
			if filled < large.SizeBytes {
				filled += cfg.SizeBytes
				fill(other, filled-cfg.SizeBytes)
			}
		}
		store.mu.Unlock()
		rng := rand.New(rand.NewPCG(1, 1))
		store.count()
		for range 12 * 128 { // 12 segments in 150 ms
			put(t, v, rng.Int64N(cfg.SizeBytes/4096)*4096, 4096, 1)
			time.Sleep(100 * time.Microsecond)
		}
		time.Sleep(maxSaveRest)
		if _, batches := store.count(); batches > 2 || len(e.journal.Segments()) != 1 {
			t.Errorf("%d batches were saved, and %d segments are left", batches, len(e.journal.Segments()))
		}
	})
}
