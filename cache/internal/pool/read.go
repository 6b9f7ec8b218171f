package pool

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
)

const (
	windowBlocks = 1 << 20 / blockBytes  // of one read
	gapBlocks    = 32 << 10 / blockBytes // that a read includes to save another
)

// want is a piece and its place in the pool.
type want struct {
	at   extent.Extent
	into *readcache.Piece
	err  error // why it was not found
}

// reading is the memory of one Read.
type reading struct {
	wants  []want
	waits  waitWatcher
	window []byte
	seals  [windowBlocks * sealBytes]byte
}

var readings = sync.Pool{New: func() any { return new(reading) }}

// ByLocation orders extents of the index by segment and sector.
func ByLocation(a, b extent.Extent) int {
	return cmp.Or(cmp.Compare(a.Loc.Ref, b.Loc.Ref), cmp.Compare(a.Loc.Sector, b.Loc.Sector))
}

// Read fills the pieces that are not Found yet and that the pool has intact, in their version.
// parts has the extent of each piece. A direct read bypasses the page cache. For a host's read, hit is
// called with the place of each piece that Read has filled; otherwise it is nil.
// ctx is only told of waits (vfs.WillWait).
func (ix *Index) Read(ctx context.Context, id uuid.UUID, parts []extent.Extent, pieces []readcache.Piece, direct bool, hit func(extent.Extent)) {
	if search := ix.search.Load(); search != nil {
		ix.readLocated(ctx, search, id, parts, pieces, hit)
		if ix.search.Load() != nil { // otherwise Start may have closed the file under it
			return
		}
	}
	r := readings.Get().(*reading)
	defer readings.Put(r)
	for moved := true; moved; clear(r.wants) {
		r.wants, moved = r.wants[:0], false
		for i := range pieces {
			if pieces[i].Found || parts[i].Kind != extent.Data {
				continue
			}
			if at, ok := ix.Find(id, &parts[i]); ok {
				r.wants = append(r.wants, want{at: at, into: &pieces[i]})
			}
		}
		slices.SortFunc(r.wants, func(a, b want) int { return ByLocation(a.at, b.at) })
		if hit != nil && len(r.wants) > 0 {
			ix.readForHost(ctx, id, r)
		} else {
			ix.readWants(ctx, id, r, direct)
		}
		for _, w := range r.wants {
			switch {
			case !w.into.Found:
				moved = !ix.discard(id, w) || moved
			case hit != nil:
				hit(w.at)
			}
		}
	}
}

// discard removes data that could not be read. It returns false if the data has moved meanwhile.
func (ix *Index) discard(id uuid.UUID, w want) bool {
	if now, _ := ix.Find(id, &w.at); now != w.at {
		return false
	}
	ix.mu.RLock()
	held := ix.holdsLocked(w.at.Loc.Ref)
	ix.mu.RUnlock()
	if held {
		ix.warn("unusable data in a segment is fetched from the bucket", w.err, "segment", w.at.Loc.Ref, "sector", w.at.Loc.Sector)
	}
	ix.Remove(id, w.at)
	ix.Save()
	return true
}

// readWants reads sorted wants.
func (ix *Index) readWants(ctx context.Context, id uuid.UUID, r *reading, direct bool) {
	for rest := r.wants; len(rest) > 0 && !direct; { // the device reads scattered pieces in parallel
		n, first, end := nextSpan(len(rest), func(i int) *extent.Extent { return &rest[i].at })
		if len(rest) < len(r.wants) {
			ix.prefetch(rest[0].at.Loc.Ref, first, end-first)
		}
		rest = rest[n:]
	}
	for rest := r.wants; len(rest) > 0; {
		n, first, end := nextSpan(len(rest), func(i int) *extent.Extent { return &rest[i].at })
		span, size := rest[:n], int(end-first)*blockBytes
		window := inPlace(span, size)
		if window == nil {
			if len(r.window) < size {
				r.window = vfs.AlignedBytes(min(2*size, windowBlocks*blockBytes))
			}
			window = r.window[:size]
		}
		// The kernel's read-ahead may have cached a block before it was written.
		if !ix.readSpan(ctx, id, span, first, window, direct) && !direct {
			ix.readSpan(ctx, id, span, first, window, true)
		}
		rest = rest[n:]
	}
}

// inPlace returns the memory of the pieces if it is laid out like their span of size bytes, or else nil.
func inPlace(span []want, size int) []byte {
	window := span[0].into.Data
	if cap(window) < size || !vfs.Aligned(window[:size]) {
		return nil
	}
	window = window[:size]
	filled := 0
	for _, w := range span {
		if filled >= size || &w.into.Data[0] != &window[filled] {
			return nil
		}
		filled += len(w.into.Data)
	}
	if filled != size {
		return nil
	}
	return window
}

// nextSpan returns how many of count sorted extents one read covers, and its blocks.
func nextSpan(count int, at func(int) *extent.Extent) (n int, first, end uint32) {
	first, end = blocksOf(at(0))
	for n = 1; n < count && at(n).Loc.Ref == at(0).Loc.Ref; n++ {
		from, to := blocksOf(at(n))
		if from > end+gapBlocks || to-first > windowBlocks {
			break
		}
		end = max(end, to)
	}
	return n, first, end
}

var errSeal = errors.New("checksum or version mismatch")

// readSpan reports whether it has found all wants.
func (ix *Index) readSpan(ctx context.Context, id uuid.UUID, wants []want, first uint32, window []byte, direct bool) (all bool) {
	segment := wants[0].at.Loc.Ref
	var buf [windowBlocks]uint32
	seals := buf[:len(window)/blockBytes]
	err := ix.readSeals(ctx, segment, first, seals)
	if err == nil {
		err = ix.readBlocks(ctx, segment, first, window, direct)
	}
	all = true
	for i := range wants {
		w := &wants[i]
		if w.err = err; err == nil {
			w.err = ix.takeIfSealed(id, w, first, window, seals)
		}
		w.into.Found = w.err == nil
		all = all && w.into.Found
	}
	return all
}

// takeIfSealed copies a want from the blocks that begin at first, unless one does not match its seal.
func (ix *Index) takeIfSealed(id uuid.UUID, w *want, first uint32, window []byte, seals []uint32) error {
	mask := identity(id, &w.at, w.into.Version)
	for from, to := blocksOf(&w.at); from < to; from++ {
		if seals[from-first] != mask^ix.opt.Journal.Sum(window[(from-first)*blockBytes:][:blockBytes]) {
			return errSeal
		}
	}
	copy(w.into.Data, window[(w.at.Loc.Sector-first*blockSectors)*extent.SectorSize:]) // free if it was read in place
	return nil
}

// readBlocks reads from the segment's file, or from the journal.
func (ix *Index) readBlocks(ctx context.Context, segment uint64, first uint32, p []byte, direct bool) error {
	if !ix.hasFile(segment) {
		var err error
		if q := ix.batches.queue.Load(); direct && q != nil {
			err = ix.opt.Journal.ReadQueued(ctx, q, segment, first, p)
		} else {
			err = ix.opt.Journal.ReadFor(ctx, segment, first, p, direct)
		}
		if err == nil || !ix.hasFile(segment) { // the journal may have handed it over meanwhile
			return err
		}
	}
	return ix.readFile(ctx, handleKey{id: segment, direct: direct}, p, int64(first)*blockBytes)
}

func (ix *Index) prefetch(segment uint64, first, n uint32) {
	if !ix.hasFile(segment) {
		ix.opt.Journal.Prefetch(segment, first, n)
	} else if f, err := ix.handle(handleKey{id: segment}); err == nil {
		vfs.Prefetch(f, int64(first)*blockBytes, int64(n)*blockBytes)
	}
}
