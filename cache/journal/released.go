package journal

import (
	"cmp"
	"context"
	"slices"

	"github.com/isergate/isergate/cache/internal/aio"
	"github.com/isergate/isergate/cache/vfs"
)

// A released segment keeps its content until its slot is reused, so it can serve as a cache.
// Nothing in this file pins a segment: a reader never delays a writer.

// Blocks gives unverified access to the blocks of live and released segments. A slot may be reused
// during a read, so the caller checks each block with the checksum that Sums gave it.
type Blocks struct{ j *Journal }

// Blocks returns the journal's blocks.
func (j *Journal) Blocks() Blocks { return Blocks{j} }

// findFreeLocked returns the position of a former generation in the free list.
func (j *Journal) findFreeLocked(generation uint64) (int, bool) {
	return slices.BinarySearchFunc(j.free, generation, func(s *segment, g uint64) int { return cmp.Compare(s.former, g) })
}

func (b Blocks) slot(generation uint64) *segment {
	j := b.j
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed || generation == 0 {
		return nil
	}
	if i, ok := j.findFreeLocked(generation); ok {
		return j.free[i]
	}
	if j.leaving != nil && j.leaving.former == generation {
		return j.leaving
	}
	return j.byGen[generation]
}

// Holds reports whether a segment has been begun and its slot has not been reused.
func (b Blocks) Holds(generation uint64) bool { return b.slot(generation) != nil }

// Expiring returns the newest generation whose slot is among the next to be reused, which are an
// eighth of all and at least two. It returns 0 while that many have never been used.
func (b Blocks) Expiring() uint64 {
	j := b.j
	j.mu.Lock()
	defer j.mu.Unlock()
	slots := uint64(len(j.slots))
	return max(j.live[len(j.live)-1].generation+max(2, slots/8), slots) - slots
}

// NextReused returns the generation whose slot the next segment takes, or 0 while a slot is unused.
func (b Blocks) NextReused() uint64 {
	j := b.j
	j.mu.Lock()
	defer j.mu.Unlock()
	slots := uint64(len(j.slots))
	return max(j.live[len(j.live)-1].generation+1, slots) - slots
}

// Head returns the active generation, and the mean size of a batch in the segment before it. That is 0
// until a segment has been sealed since Open.
func (b Blocks) Head() (generation uint64, batchBytes int64) {
	j := b.j
	j.mu.Lock()
	defer j.mu.Unlock()
	return j.live[len(j.live)-1].generation, j.meanBatch
}

// Direct reports whether the journal's file system supports vfs.Direct.
func (b Blocks) Direct() bool {
	b.j.mu.Lock()
	defer b.j.mu.Unlock()
	return b.j.slots[0].out != b.j.slots[0].file
}

// Sums appends the checksums of n blocks of synced payload. It appends nothing once the segment is free.
func (b Blocks) Sums(out []uint32, generation uint64, block, n uint32) []uint32 {
	b.j.mu.Lock()
	defer b.j.mu.Unlock()
	if s := b.j.byGen[generation]; s != nil && block < s.next && n <= s.next-block {
		return append(out, s.sums[block:block+n]...)
	}
	return out
}

// Sum returns the checksum of a block.
func (Blocks) Sum(block []byte) uint32 { return sumOf(block) }

// Prefetch starts to read n blocks into the page cache.
func (b Blocks) Prefetch(generation uint64, block, n uint32) {
	if s := b.slot(generation); s != nil {
		vfs.Prefetch(s.file, int64(block)*BlockSize, int64(n)*BlockSize)
	}
}

// Read fills p, which is aligned, with whole blocks. A direct read bypasses the page cache. It returns
// ErrReleased if the slot has been reused.
func (b Blocks) Read(generation uint64, block uint32, p []byte, direct bool) (err error) {
	return b.ReadFor(context.Background(), generation, block, p, direct)
}

// ReadQueued is a direct ReadFor that joins the batches of q.
func (b Blocks) ReadQueued(ctx context.Context, q *aio.Queue, generation uint64, block uint32, p []byte) error {
	s := b.slot(generation)
	if s == nil {
		return ErrReleased
	}
	err := q.ReadAt(ctx, s.out, p, int64(block)*BlockSize)
	if !b.Holds(generation) {
		return ErrReleased
	}
	return err
}

// ReadFor is Read that calls vfs.WillWait before it waits for the device. ctx does not end the read.
func (b Blocks) ReadFor(ctx context.Context, generation uint64, block uint32, p []byte, direct bool) (err error) {
	s, at := b.slot(generation), int64(block)*BlockSize
	switch {
	case s == nil:
		return ErrReleased
	case direct:
		vfs.WillWait(ctx)
		_, err = s.out.ReadAt(p, at)
	case b.j.kept.read(Location{generation, block}, 0, [][]byte{p}):
		return nil
	default:
		err = vfs.ReadAnnounced(ctx, s.file, p, at)
	}
	if !b.Holds(generation) {
		return ErrReleased
	}
	return err
}
