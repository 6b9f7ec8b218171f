package pool

import (
	"context"
	"os"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/fair"
)

// output is the file that compaction appends to. It belongs to the goroutine that changes files.
type output struct {
	id   uint64 // 0 if there is none
	file vfs.File
	next uint32 // block
}

func (o *output) close() {
	if o.id != 0 {
		_ = o.file.Close() // at worst, cached data is lost
		*o = output{}
	}
}

// survivor is a live extent of a segment.
type survivor struct {
	extent.Extent
	volume uuid.UUID
}

// stepBlocks is what compaction moves at a time, and so may lose at the end of a file. It exceeds a line.
func (ix *Index) stepBlocks() uint32 {
	return uint32(min(max(ix.opt.SegmentBytes/blockBytes/32, lineSectors/blockSectors+1), windowBlocks))
}

// Compact empties a file by appending its live blocks to another. It may make one file more. Blocks
// that cannot be read are dropped.
func (ix *Index) Compact(segment uint64) error {
	if segment == ix.output.id {
		ix.output.close()
	}
	stepBlocks := ix.stepBlocks()
	window := vfs.AlignedBytes(int(stepBlocks) * blockBytes)
	var y fair.Yielder
	for rest := ix.survivors(segment, stepBlocks); len(rest) > 0; y.Step() {
		first, _ := blocksOf(&rest[0].Extent)
		n := slices.IndexFunc(rest, func(s survivor) bool {
			_, end := blocksOf(&s.Extent)
			return end > first+stepBlocks
		})
		if n < 0 {
			n = len(rest)
		}
		if err := ix.compactStep(rest[:n], window); err != nil {
			ix.output.close()
			return err
		}
		rest = rest[n:]
	}
	ix.Settle(context.Background()) // before the file is overwritten
	ix.retire(segment)
	return ix.syncOutput()
}

// survivors returns a segment's extents by location. It splits those that exceed maxBlocks, between lines.
func (ix *Index) survivors(segment uint64, maxBlocks uint32) (list []survivor) {
	for _, id := range ix.Volumes(segment) {
		for _, x := range ix.Extents(id, segment) {
			for x.Sectors > 0 {
				n := x.Sectors
				if room := uint64(maxBlocks*blockSectors - x.Loc.Sector%blockSectors); n > room {
					n = room - (x.Start+room)%lineSectors
				}
				list = append(list, survivor{x.Part(x.Start, n), id})
				x = x.Part(x.Start+n, x.Sectors-n)
			}
		}
	}
	slices.SortFunc(list, func(a, b survivor) int { return ByLocation(a.Extent, b.Extent) })
	return list
}

// compactStep moves survivors that one window covers.
func (ix *Index) compactStep(list []survivor, window []byte) error {
	first, _ := blocksOf(&list[0].Extent)
	_, end := blocksOf(&list[len(list)-1].Extent)
	ctx, source, seals := context.Background(), list[0].Loc.Ref, make([]uint32, end-first)
	err := ix.readSeals(ctx, source, first, seals)
	for rest := list; len(rest) > 0 && err == nil; {
		n, from, to := nextSpan(len(rest), func(i int) *extent.Extent { return &rest[i].Extent })
		rest, err = rest[n:], ix.readBlocks(ctx, source, from, window[(from-first)*blockBytes:(to-first)*blockBytes], true)
	}
	if err != nil {
		ix.warn("unreadable data in a segment is dropped", err, "segment", source, "block", first)
		for _, s := range list {
			ix.Remove(s.volume, s.Extent)
		}
		return nil
	}

	// Close the gaps. Two extents may share a block.
	var packed uint32
	gaps, copied := make([]uint32, len(list)), first // blocks of the source that are left out before each
	for i := range list {
		from, to := blocksOf(&list[i].Extent)
		from = max(from, copied)
		copy(window[packed*blockBytes:], window[(from-first)*blockBytes:(to-first)*blockBytes])
		gaps[i], packed, copied = from-packed, packed+to-from, to
	}
	at, err := ix.appendOutput(window[:packed*blockBytes])
	if err != nil {
		return err
	}

	ix.mu.Lock()
	defer ix.mu.Unlock()
	var left []extent.Extent
	for i, s := range list {
		left = ix.survivorsLocked(s.volume, s.Extent, left)
		for _, x := range left {
			from, to := blocksOf(&x)
			shift := (at - gaps[i]) * blockSectors // modulo 2^32
			x.Loc = extent.Location{Ref: ix.output.id, Sector: x.Loc.Sector + shift, Epoch: x.Loc.Epoch + shift}
			ix.addLocked(s.volume, x, seals[from-first:to-first])
			ix.logAddLocked(s.volume, x, seals[from-first:to-first])
		}
	}
	return nil
}

// appendOutput returns the block of the output at which it has written p.
func (ix *Index) appendOutput(p []byte) (at uint32, err error) {
	o := &ix.output
	if o.id == 0 || int64(o.next)*blockBytes+int64(len(p)) > ix.opt.SegmentBytes {
		if err := ix.beginOutput(); err != nil {
			return 0, err
		}
	}
	at, o.next = o.next, o.next+uint32(len(p)/blockBytes)
	if _, err = o.file.WriteAt(p, int64(at)*blockBytes); err != nil {
		return 0, err
	}
	return at, vfs.WriteBack(o.file, int64(at)*blockBytes, int64(len(p))) // a burst would delay commits
}

func (ix *Index) syncOutput() error {
	if ix.output.id == 0 {
		return nil
	}
	return ix.output.file.SyncData()
}

// beginOutput takes a spare, unless it is the journal's last one, or makes a file.
func (ix *Index) beginOutput() (err error) {
	if err := ix.syncOutput(); err != nil {
		return err
	}
	ix.output.close()
	var spare uint64
	id := ix.newID()
	ix.mu.Lock()
	ix.addFileLocked(id)
	if len(ix.spares) > 1 {
		spare = ix.takeSpareLocked()
	}
	ix.mu.Unlock()
	if spare == 0 {
		err = ix.prepare(id, 0, nil)
	} else if err = ix.opt.FS.Rename(ix.path(spare), ix.path(id)); err != nil {
		ix.remove(ix.path(spare))
	}
	if err != nil {
		return err
	}
	f, err := ix.open(ix.path(id), os.O_RDWR, true)
	if err != nil {
		return err
	}
	ix.output = output{id, f, headerBlocks}
	return ix.opt.FS.SyncDir(ix.opt.Dir)
}
