package journal

import (
	"context"
	"fmt"
	"sync"

	"github.com/isergate/isergate/cache/vfs"
)

var bounce = sync.Pool{New: func() any { return new([BlockSize]byte) }}

// ReadAt reads len(into) bytes of the payload at loc, from its byte off on. The range must lie within
// the blocks of one payload. Every 4 KiB block from the disk is verified, and damage is a *CorruptError
// or ErrUnreadable. If the record was not retained, and its segment is neither live nor pinned, the
// error is ErrReleased, and the caller must look up the data's location again.
func (j *Journal) ReadAt(loc Location, off int64, into []byte) error {
	s, err := j.acquire(loc, off, int64(len(into)))
	if err == ErrReleased {
		return j.readSpilled(loc, off, [][]byte{into})
	}
	if err != nil {
		return err
	}
	defer j.giveBack(s)
	if j.kept.read(loc, off, [][]byte{into}) {
		return nil
	}
	return j.read(context.Background(), s, int64(loc.Block)*BlockSize+off, into)
}

// ReadvAt is ReadAt into several buffers.
func (j *Journal) ReadvAt(loc Location, off int64, into [][]byte) error {
	return j.ReadvFor(context.Background(), loc, off, into)
}

// ReadvFor is ReadvAt that calls vfs.WillWait before it waits for the device. ctx does not end the read.
func (j *Journal) ReadvFor(ctx context.Context, loc Location, off int64, into [][]byte) error {
	total := int64(0)
	for _, b := range into {
		total += int64(len(b))
	}
	s, err := j.acquire(loc, off, total)
	if err == ErrReleased {
		vfs.WillWait(ctx)
		return j.readSpilled(loc, off, into)
	}
	if err != nil {
		return err
	}
	defer j.giveBack(s)
	if j.kept.read(loc, off, into) {
		return nil
	}
	at := int64(loc.Block)*BlockSize + off
	for _, b := range into {
		if err := j.read(ctx, s, at, b); err != nil {
			return err
		}
		at += int64(len(b))
	}
	return nil
}

// acquire checks the range and pins the segment for the time of one read.
func (j *Journal) acquire(loc Location, off, n int64) (*segment, error) {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return nil, ErrClosed
	}
	s := j.byGen[loc.Segment]
	if s == nil || s.released && s.pins == 0 {
		return nil, ErrReleased
	}
	size := int64(s.next) * BlockSize
	start := int64(loc.Block) * BlockSize
	if loc.Block == 0 || off < 0 || start > size || off > size-start || n > size-start-off {
		return nil, fmt.Errorf("%w: %d bytes at block %d + %d of segment generation %d", ErrInvalid, n, loc.Block, off, loc.Segment)
	}
	s.pins++
	return s, nil
}

func (j *Journal) giveBack(s *segment) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.unpinLocked(s)
}

// read reads and verifies file bytes from at on. Whole blocks go straight into b, others through a bounce buffer.
func (j *Journal) read(ctx context.Context, s *segment, at int64, b []byte) error {
	for len(b) > 0 {
		in := at % BlockSize
		n := int64(len(b)) / BlockSize * BlockSize
		if in != 0 || n == 0 {
			n = min(BlockSize-in, int64(len(b)))
			whole := bounce.Get().(*[BlockSize]byte)
			err := j.readBlocks(ctx, s, uint32(at/BlockSize), whole[:])
			copy(b[:n], whole[in:])
			bounce.Put(whole)
			if err != nil {
				return err
			}
		} else if err := j.readBlocks(ctx, s, uint32(at/BlockSize), b[:n]); err != nil {
			return err
		}
		at, b = at+n, b[n:]
	}
	return nil
}

func (j *Journal) readBlocks(ctx context.Context, s *segment, block uint32, b []byte) error {
	if err := vfs.ReadAnnounced(ctx, s.file, b, int64(block)*BlockSize); err != nil {
		return j.salvage(s, block, b, err)
	}
	return j.check(s, block, b)
}

// verify compares whole blocks with their checksums and returns the first that differs.
func verify(b []byte, sums []uint32) (bad int, ok bool) {
	for i := range len(b) / BlockSize {
		if sumOf(b[i*BlockSize:(i+1)*BlockSize]) != sums[i] {
			return i, false
		}
	}
	return 0, true
}
