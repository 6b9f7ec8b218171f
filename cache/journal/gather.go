package journal

import (
	"cmp"
	"fmt"
	"runtime"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
)

// Piece is a range of a payload to read: from byte Off of the payload at Loc on, as many bytes as Into has.
type Piece struct {
	Loc  Location
	Off  int64
	Into [][]byte
	At   int64 // what Gatherer.Filled is told of the first byte
}

func (p *Piece) bytes() (n int64) {
	for _, b := range p.Into {
		n += int64(len(b))
	}
	return n
}

// at is where in the segment file the piece begins.
func (p *Piece) at() int64 { return int64(p.Loc.Block)*BlockSize + p.Off }

// A Gatherer reads many pieces with few system calls: those that lie close to each other in the journal, as the writes of a batch
// do, come with one, around the page cache, where they have no business: they were written around it, and are read once. They are verified
// and copied to their places while the processor's cache has them. Not for concurrent use.
type Gatherer struct {
	// Filled, if it is not nil, is told of each byte of each piece once, in steps of at most 128 KiB: the n bytes that begin At bytes
	// behind the piece's At are verified and in place, and will not change. The processor's cache may still have them.
	Filled func(at, n int64)

	window []byte  // what one read brings
	rest   []Piece // those that are not in memory
}

const (
	gatherGap   = 64 << 10  // between two pieces, read and dropped: less work than another read
	gatherBytes = 4 << 20   // of one read; two huge pages
	gatherStep  = 128 << 10 // verified, copied and told at a time
)

// Read reads all pieces and reorders them. What it promises of each is what ReadvAt does.
func (g *Gatherer) Read(j *Journal, pieces []Piece) error {
	slices.SortFunc(pieces, func(a, b Piece) int {
		return cmp.Or(cmp.Compare(a.Loc.Segment, b.Loc.Segment), cmp.Compare(a.at(), b.at()))
	})
	defer func() {
		clear(g.rest)
		g.rest = g.rest[:0]
	}()
	for i := range pieces {
		p := &pieces[i]
		n := p.bytes()
		switch {
		case n == 0:
		case j.kept.read(p.Loc, p.Off, p.Into):
			g.filled(p.At, n)
		default:
			g.rest = append(g.rest, *p)
		}
	}
	done := int64(0) // bytes of the first of rest
	for rest := g.rest; len(rest) > 0; {
		n, err := g.read(j, rest, done)
		if err != nil {
			return err
		}
		for n > 0 {
			left := rest[0].bytes() - done
			if n < left {
				done += n
				break
			}
			n, done, rest = n-left, 0, rest[1:]
		}
	}
	return nil
}

func (g *Gatherer) filled(at, n int64) {
	if g.Filled != nil {
		g.Filled(at, n)
	}
}

// read reads the first of pieces from its byte done on, and what lies close behind it, as far as one window reaches. It returns how many bytes of
// the pieces, one after the other, are there now.
func (g *Gatherer) read(j *Journal, pieces []Piece, done int64) (filled int64, err error) {
	first := &pieces[0]
	from := (first.at() + done) / BlockSize * BlockSize
	end, own := from, from // own: of the first piece alone
	for i := range pieces {
		p := &pieces[i]
		if p.Loc.Segment != first.Loc.Segment || p.at() > end+gatherGap && i > 0 || end == from+gatherBytes {
			break
		}
		whole := (p.at() + p.bytes() + BlockSize - 1) / BlockSize * BlockSize
		end = max(end, min(whole, from+gatherBytes))
		if i == 0 {
			own = end
		}
	}
	s, err := j.acquire(first.Loc, from-int64(first.Loc.Block)*BlockSize, end-from)
	if err == ErrReleased {
		return g.readSpilled(j, first, done)
	}
	if err != nil {
		return 0, err
	}
	defer j.giveBack(s)
	if g.window == nil {
		if g.window, err = newWindow(g); err != nil {
			return 0, err
		}
	}
	window := g.window[:end-from]
	block := uint32(from / BlockSize)
	err = readFull(s.out, window, block)
	if err != nil && own < end { // it may be something else's block that cannot be read
		end, window = own, window[:own-from]
		err = readFull(s.out, window, block)
	}
	if err != nil {
		if err := j.salvage(s, block, window, err); err != nil {
			return 0, err
		}
	}
	for i := range pieces {
		p := &pieces[i]
		at, size := p.at(), p.bytes()
		if p.Loc.Segment != first.Loc.Segment || at+done < from || at+done >= end {
			break
		}
		for last := min(size, end-at); done < last; {
			// Steps end with a block, so that no block is verified twice.
			n := min(last, (at+done+gatherStep)/BlockSize*BlockSize-at) - done
			low := (at + done - from) / BlockSize * BlockSize
			high := (at + done + n - from + BlockSize - 1) / BlockSize * BlockSize
			if err := j.check(s, uint32((from+low)/BlockSize), window[low:high]); err != nil {
				return 0, err
			}
			scatter(p.Into, done, window[at+done-from:at+done-from+n])
			g.filled(p.At+done, n)
			filled += n
			done += n
		}
		if done < size {
			break
		}
		done = 0
	}
	return filled, nil
}

// readSpilled is read for a piece in a spill file. It reads one step of that piece.
func (g *Gatherer) readSpilled(j *Journal, p *Piece, done int64) (int64, error) {
	skip, into := done, p.Into
	for ; skip >= int64(len(into[0])); into = into[1:] {
		skip -= int64(len(into[0]))
	}
	step := into[0][skip:min(skip+gatherStep, int64(len(into[0])))]
	if err := j.readSpilled(p.Loc, p.Off+done, [][]byte{step}); err != nil {
		return 0, err
	}
	g.filled(p.At+done, int64(len(step)))
	return int64(len(step)), nil
}

// newWindow returns memory for g to read into, for as long as g is there. It lies in huge pages if the system has any: a disk is
// handed few addresses with each command, and takes 4 MiB of small pages in many.
func newWindow(g *Gatherer) ([]byte, error) {
	const huge = 2 << 20
	mem, err := unix.Mmap(-1, 0, gatherBytes+huge, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE)
	if err != nil {
		return nil, fmt.Errorf("journal: memory to read into: %w", err)
	}
	runtime.AddCleanup(g, func(mem []byte) { _ = unix.Munmap(mem) }, mem)
	skip := -int(uintptr(unsafe.Pointer(unsafe.SliceData(mem)))) & (huge - 1)
	window := mem[skip : skip+gatherBytes : skip+gatherBytes]
	_ = unix.Madvise(window, unix.MADV_HUGEPAGE) // a system without huge pages refuses, and small ones do
	return window, nil
}

// scatter copies b to into, behind its first skip bytes.
func scatter(into [][]byte, skip int64, b []byte) {
	for _, p := range into {
		if skip >= int64(len(p)) {
			skip -= int64(len(p))
			continue
		}
		n := copy(p[skip:], b)
		b, skip = b[n:], 0
		if len(b) == 0 {
			return
		}
	}
}
