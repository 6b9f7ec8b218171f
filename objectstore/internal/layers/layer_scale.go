package layers

import (
	"sync/atomic"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// layerScale selects the sizes at which a LayerStore divides and merges layers. Readers of the bucket
// accept any sizes. A node's layer files depend on them, and are fetched again after a change.
type layerScale struct{ tiny bool }

func (s layerScale) pick(normal, tiny int) int {
	if s.tiny {
		return tiny
	}
	return normal
}

func (s layerScale) inlineEntries() int      { return s.pick(format.InlineEntries, 4) }
func (s layerScale) rangeEntries() int       { return s.pick(RangeEntries, 8) }
func (s layerScale) groupEntries() int       { return s.pick(GroupEntries, 4) }
func (s layerScale) runEntries() int         { return s.pick(runEntries, 2) }
func (s layerScale) quickMergeBytes() uint64 { return uint64(s.pick(QuickMergeBytes, 1<<10)) }

// ScaleTo adapts the store to maps that are shared from the given number of entries on. Below one block
// of a layer file, which only tests choose, it makes parts, blocks and quick merges tiny as well. Call it
// before any other method.
func (s *LayerStore) ScaleTo(entries int) { s.scale.tiny = entries < GroupEntries }

// scaled returns h with the layout of the store's files.
func (s *LayerStore) scaled(h *LayerHead) *LayerHead {
	if h.scale == s.scale {
		return h
	}
	scaled := &LayerHead{Layer: h.Layer, scale: s.scale}
	for _, parts := range [][]LayerPart{h.Ranges, h.usage} {
		for _, p := range parts {
			scaled.add(&p)
		}
	}
	return scaled
}

// LayerStats counts the work of a LayerStore that only large maps cause.
type LayerStats struct {
	StoredParts  int64 // uploaded as objects of their own
	FetchedParts int64 // downloaded into a file
	FileReads    int64 // of a part's blocks
	Merges       int64 // completed by Chain.Merge
}

type layerCounters struct{ storedParts, fetchedParts, fileReads, merges atomic.Int64 }

// Stats returns the counts since the store was made.
func (s *LayerStore) Stats() LayerStats {
	c := &s.counters
	return LayerStats{c.storedParts.Load(), c.fetchedParts.Load(), c.fileReads.Load(), c.merges.Load()}
}

// CountMerge counts a completed merge.
func CountMerge(s *LayerStore) { s.counters.merges.Add(1) }

// QuickMergeLimit returns how many bytes of layers a checkpoint may merge.
func QuickMergeLimit(s *LayerStore) uint64 { return s.scale.quickMergeBytes() }
