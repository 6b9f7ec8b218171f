package journal

import (
	"errors"
	"fmt"
	"io"
	"sort"

	"github.com/isergate/isergate/cache/vfs"
)

// rereads is how often a block is read again before it counts as damaged.
const rereads = 3

const wrongChecksum = "payload checksum is wrong"

// lostByDisk reports whether a read has failed because of the disk, or because the file was cut short.
func lostByDisk(err error) bool {
	return vfs.IsIOError(err) || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF)
}

// readError describes a read that has failed for good.
func readError(s *segment, block uint32, cause error) error {
	if lostByDisk(cause) {
		return fmt.Errorf("%w: block %d of %s: %w", ErrUnreadable, block, s.path, cause)
	}
	return fmt.Errorf("journal: read %s, block %d: %w", s.path, block, cause)
}

// salvage fills b, whose read has failed with cause, one block at a time. It stops at the first damaged one.
func (j *Journal) salvage(s *segment, block uint32, b []byte, cause error) error {
	if !lostByDisk(cause) {
		return readError(s, block, cause)
	}
	for at := block; len(b) > 0; at, b = at+1, b[BlockSize:] {
		if err := j.readAgain(s, at, b[:BlockSize]); err != nil {
			return err
		}
	}
	j.opts.Logger.Warn("a read of the journal failed and succeeded on retry: look for device errors in the system log",
		"path", s.path, "block", block, "err", cause)
	return nil
}

// check verifies whole blocks that were read, and replaces those that were read wrong.
func (j *Journal) check(s *segment, block uint32, b []byte) error {
	for {
		bad, ok := verify(b, s.sums[block:])
		if ok {
			return nil
		}
		block, b = block+uint32(bad), b[bad*BlockSize:]
		if err := j.readAgain(s, block, b[:BlockSize]); err != nil {
			return err
		}
		j.opts.Logger.Warn("a journal block was corrupt on the first read and intact on retry: look for device errors in the system log",
			"path", s.path, "block", block)
	}
}

// readAgain reads a block until it is intact, around the page cache: a wrong block may have come from
// another place of the device, or have been changed on its way. It reports damage to Options.OnDamage.
func (j *Journal) readAgain(s *segment, block uint32, b []byte) (err error) {
	p := vfs.AlignedBytes(BlockSize)
	for range rereads {
		err = readFull(s.out, p, block)
		if err == nil && sumOf(p) == s.sums[block] {
			copy(b, p)
			return nil
		}
	}
	switch {
	case err == nil: // the generation does not change while the segment is pinned
		err = &CorruptError{Path: s.path, Segment: s.generation, Block: block, Detail: wrongChecksum}
	case lostByDisk(err):
		err = readError(s, block, err)
	default:
		return readError(s, block, err)
	}
	j.metrics.corrupt.Inc()
	if j.opts.OnDamage != nil {
		j.opts.OnDamage(s.locate(block), err)
	}
	return err
}

// readFull fills p from a block on.
func readFull(f vfs.File, p []byte, block uint32) error {
	switch n, err := f.ReadAt(p, int64(block)*BlockSize); {
	case n == len(p):
		return nil
	case err == nil:
		return io.ErrUnexpectedEOF
	default:
		return err
	}
}

// locate returns where a payload block was committed. That differs from its place in a spill file.
func (s *segment) locate(block uint32) Location {
	if s.spilled == nil {
		return Location{s.generation, block}
	}
	r := &s.spilled[sort.Search(len(s.spilled), func(i int) bool { return s.spilled[i].at > block })-1]
	return Location{r.loc.Segment, r.loc.Block + block - r.at}
}
