package standby

import (
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
)

// hotScanner keeps the hot sets of the volumes that a node serves, below format level 7. A scan walks
// the read cache's whole index, so it is repeated only for a volume that has been read since.
type hotScanner struct {
	mu   sync.Mutex
	next time.Time
	sets hotSets             // replaced, never modified
	read map[uuid.UUID]int64 // bytes, at the last scan
}

// expire makes the next scan due.
func (h *hotScanner) expire() {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.next = time.Time{}
}

func (h *hotScanner) scan(state *catalog.State, source Source) hotSets {
	if state.RequireLevel7("working sets") == nil {
		return nil
	}
	h.mu.Lock()
	defer h.mu.Unlock()
	began := time.Now()
	if began.Before(h.next) {
		return h.sets
	}
	sets, read := hotSets{}, map[uuid.UUID]int64{}
	for i := range state.Volumes {
		id := state.Volumes[i].ID
		v := source.Served(id)
		if v == nil {
			continue
		}
		s, set := v.CacheStatus(), h.sets[id]
		read[id] = s.HitBytes + s.MissBytes + s.ResidentBytes // a prefetch changes only the last
		if was, known := h.read[id]; !known || was != read[id] {
			set = runsOf(hotLines(v))
		}
		if len(set) > 0 {
			sets[id] = set
		}
	}
	h.sets, h.read, h.next = sets, read, time.Now().Add(max(hotEvery, 50*time.Since(began)))
	return sets
}

func hotLines(v *cache.Volume) []uint32 {
	all, cursor := v.HotLines(0)
	for cursor != 0 {
		var more []uint32
		more, cursor = v.HotLines(cursor)
		all = append(all, more...)
	}
	slices.Sort(all)
	return slices.Compact(all)
}
