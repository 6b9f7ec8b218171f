package pool

import (
	"context"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
)

// Bytes of memory, including the usual unused capacity.
const (
	memoryPerExtent = 44
	memoryPerPage   = 64 // of a volume's map
	memoryPerRun    = 10
	memoryPerVolume = 64 // in a segment
	memoryPerHit    = 16

	sealBytes = 4
)

func (v *volume) memory() int64 { return int64(v.extents.Pages()) * memoryPerPage }

func (s *segment) memory() int64 {
	return s.extents*memoryPerExtent + s.runs*memoryPerRun + int64(len(s.volumes))*memoryPerVolume + int64(len(s.seals))*sealBytes
}

func (ix *Index) memoryLocked() int64 {
	return ix.totals.memory + ix.mapMemory + ix.readLines.Load()*memoryPerHit
}

// OverMemory reports whether the index exceeds its memory.
func (ix *Index) OverMemory() bool {
	ix.mu.RLock()
	defer ix.mu.RUnlock()
	return ix.memoryLocked() > ix.opt.MemoryBytes
}

func (s *segment) setSeals(x *extent.Extent, seals []uint32, segmentBlocks int) {
	first, end := blocksOf(x)
	if need := max(int(end), segmentBlocks); len(s.seals) < need {
		s.seals = append(s.seals, make([]uint32, need-len(s.seals))...)
	}
	copy(s.seals[first:], seals)
}

// sealsOf returns nil if the seals are on the disk.
func (s *segment) sealsOf(x *extent.Extent) []uint32 {
	if s.seals == nil {
		return nil
	}
	first, end := blocksOf(x)
	return s.seals[first:end]
}

// PageSeals moves the seals of the oldest file to the disk, if those of all files take over 1/32
// of the index's memory. It reports whether it did.
func (ix *Index) PageSeals() bool {
	ix.mu.RLock()
	resident := int64(ix.resident.Len())
	if output := ix.files[ix.output.id]; output != nil && ix.resident.has(output) {
		resident--
	}
	if resident*ix.opt.SegmentBytes/blockBytes*sealBytes <= ix.opt.MemoryBytes/32 {
		ix.mu.RUnlock()
		return false
	}
	f := ix.resident.firstExcept(ix.output.id)
	s := f.segment // it takes no more extents
	ix.mu.RUnlock()

	data := make([]byte, 0, len(s.seals)*sealBytes)
	for _, seal := range s.seals {
		data = le.AppendUint32(data, seal)
	}
	if err := vfs.WriteFile(ix.opt.FS, ix.path(f.id)+sealsSuffix, data, 0o600); err != nil {
		ix.warnOfWrite("cannot write the checksums of a segment", err)
		return false
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.beginChangeLocked(s)
	f.paged, s.seals = true, nil
	ix.endChangeLocked(s)
	ix.resident.remove(f)
	return true
}

// readSeals fills seals, which is at most a window long, with those from block first on.
func (ix *Index) readSeals(ctx context.Context, segment uint64, first uint32, seals []uint32) error {
	ix.mu.RLock()
	s := ix.segments[segment]
	resident := s != nil && int(first)+len(seals) <= len(s.seals)
	if resident {
		copy(seals, s.seals[first:])
	}
	ix.mu.RUnlock()
	if resident {
		return nil
	}
	r := readings.Get().(*reading)
	defer readings.Put(r)
	err := ix.readFile(ctx, handleKey{id: segment, seals: true}, r.seals[:len(seals)*sealBytes], int64(first)*sealBytes)
	for i := range seals {
		seals[i] = le.Uint32(r.seals[i*sealBytes:])
	}
	return err
}
