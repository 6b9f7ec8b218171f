package pool

import (
	"cmp"
	"container/heap"
	"context"
	"math"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/internal/fair"
)

// Reading the log is quick, but entering its changes in the index is not. Changes to different regions
// are independent, so Scan only sorts them by region, and each region is replayed before its first use.

// backlog has the logged changes that the index has yet to apply to a region, in order.
type backlog struct {
	start    uint64 // the region's first sector
	changes  []byte // some also reach into other regions
	previous int    // bytes of changes that come from the log's previous file
}

// backlogs lists those of each volume by address.
type backlogs map[uuid.UUID][]backlog

// firstFrom returns the place of the backlog that contains a sector, or else of the next one.
func firstFrom(list []backlog, sector uint64) int {
	i, _ := slices.BinarySearchFunc(list, sector&^(regionSectors-1), func(b backlog, start uint64) int { return cmp.Compare(b.start, start) })
	return i
}

// sort adds the changes of a frame, and reports whether all were valid. Data in segments after generation
// head counts as removed: the journal was rolled back, and will use those numbers again.
func (all backlogs) sort(frame []byte, head uint64, previous bool) bool {
	var id uuid.UUID
	var c change
	list := all[id]
	defer func() { all.set(id, list) }()
	for len(frame) > 0 {
		if frame[0] == opVolume && len(frame) > len(id) {
			all.set(id, list)
			frame = frame[1+copy(id[:], frame[1:]):]
			list = all[id]
			continue
		}
		n := c.decode(frame)
		if n == 0 {
			return false
		}
		encoded := frame[:n]
		frame = frame[n:]
		if c.op != opRemove && generationOf(c.Loc.Ref) > head {
			c.op, c.LSN = opRemove, math.MaxUint64
			encoded = appendChange(nil, c.op, &c.Extent, nil)
		}
		first := firstFrom(list, c.Start)
		for i, at := first, c.Start&^(regionSectors-1); c.op != opRemove && at < c.End(); i, at = i+1, at+regionSectors {
			if i == len(list) || list[i].start != at {
				list = slices.Insert(list, i, backlog{start: at})
			}
		}
		for i := first; i < len(list) && list[i].start < c.End(); i++ {
			b := &list[i]
			b.changes = append(b.changes, encoded...)
			if previous {
				b.previous = len(b.changes)
			}
		}
	}
	return true
}

func (all backlogs) set(id uuid.UUID, list []backlog) {
	if len(list) == 0 {
		delete(all, id)
	} else {
		all[id] = list
	}
}

// New returns an index that does no I/O and only logs its changes. The caller may call OpenLocator. It must
// then call FindFiles, Scan, Start and Replay, after which it may use the methods that concern whole segments.
func New(opt Options) *Index {
	ix := newIndex(opt)
	ix.log, ix.started, ix.onlyLogs = newLog(&opt), make(chan struct{}), true
	ix.locator.recent = recentWrites{}
	ix.loading.Store(true)
	if opt.Journal != nil {
		ix.headAtOpen, _ = opt.Journal.Head()
	}
	return ix
}

// Scan reads the log, as far as it is intact.
func (ix *Index) Scan() {
	all := backlogs{}
	var y fair.Yielder
	ix.readLog(func(changes []byte, previous bool) bool {
		y.Step()
		return all.sort(changes, ix.headAtOpen, previous)
	})
	ix.checkLocator()
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.backlogs, ix.round, ix.previousRound = all, ix.log.current.round, ix.log.previous.round
}

// Start lets the index answer lookups and save its changes. Those since New follow the log's.
func (ix *Index) Start() {
	if search := ix.search.Swap(nil); search != nil {
		_ = search.file.Close() // it was only read
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.backlogs.sort(ix.pending, math.MaxUint64, false)
	ix.onlyLogs, ix.locator.recent = false, nil
	close(ix.started)
	go ix.writeLoop()
}

// Replay loads the regions that nobody has used yet, unless ctx ends.
func (ix *Index) Replay(ctx context.Context) {
	ix.mu.Lock()
	defer ix.mu.Unlock()
	var y fair.Yielder
	for id := range ix.backlogs {
		for ix.replayStepLocked(id, 0, extent.MaxSectors) {
			ix.mu.Unlock()
			y.Step()
			ix.mu.Lock()
			if ctx.Err() != nil {
				return
			}
		}
	}
	heap.Init(&ix.emptiest)
	ix.loading.Store(false)
}

// Loading reports whether Replay has yet to complete the index.
func (ix *Index) Loading() bool { return ix.loading.Load() }

// awaitRange returns once the index knows all its data in a range.
func (ix *Index) awaitRange(id uuid.UUID, start, sectors uint64) {
	if !ix.Loading() {
		return
	}
	<-ix.started
	ix.mu.Lock()
	defer ix.mu.Unlock()
	ix.replayRangeLocked(id, start, start+sectors)
}

// beginWriteLocked prepares a change to the range of x, and reports whether the caller must only log it.
// It may release the lock meanwhile.
func (ix *Index) beginWriteLocked(id uuid.UUID, x *extent.Extent) (onlyLog bool) {
	if ix.onlyLogs && len(ix.pending) > maxPending/2 {
		ix.mu.Unlock()
		<-ix.started
		ix.mu.Lock()
	}
	if !ix.onlyLogs && ix.Loading() {
		ix.replayRangeLocked(id, x.Start, x.End())
	}
	return ix.onlyLogs
}

// replayRangeLocked releases the lock between its steps.
func (ix *Index) replayRangeLocked(id uuid.UUID, start, end uint64) {
	var y fair.Yielder
	for ix.replayStepLocked(id, start, end) {
		ix.mu.Unlock()
		y.Step()
		ix.mu.Lock()
	}
}

// replayStepLocked applies some changes to the first incomplete region in a range, and reports whether
// there was one.
func (ix *Index) replayStepLocked(id uuid.UUID, start, end uint64) bool {
	list := ix.backlogs[id]
	i := firstFrom(list, start)
	if i == len(list) || list[i].start >= end {
		return false
	}
	b := &list[i]
	var c change
	for range lockedExtents {
		if len(b.changes) == 0 {
			ix.announceLocked(id, b.start)
			copy(list[1:], list[:i]) // Replay takes the first, which moves nothing
			list[0] = backlog{}
			ix.backlogs.set(id, list[1:])
			break
		}
		n := c.decode(b.changes)
		ix.applyLocked(id, &c, b)
		b.changes, b.previous = b.changes[n:], b.previous-n
	}
	return true
}

// applyLocked applies the part of a change that is in the region of b.
func (ix *Index) applyLocked(id uuid.UUID, c *change, b *backlog) {
	from, to := max(c.Start, b.start), min(c.End(), b.start+regionSectors)
	if c.op == opRemove {
		ix.removeLocked(id, from, to-from, c.LSN)
		return
	}
	sealed := c.op != opAddPaged || ix.files[c.Loc.Ref].isPaged()
	if !sealed || !ix.holdsLocked(c.Loc.Ref) {
		ix.removeLocked(id, from, to-from, math.MaxUint64)
		return
	}
	x := c.Part(from, to-from)
	ix.seals = c.appendSeals(ix.seals[:0], &x)
	ix.addLocked(id, x, ix.seals)
	if s := ix.segments[x.Loc.Ref]; b.previous > 0 && s.round > ix.previousRound {
		s.round = ix.previousRound
		ix.logged.MoveToFront(s.logged)
	}
}

// announceLocked passes the extents of the region at start to OnLoaded.
func (ix *Index) announceLocked(id uuid.UUID, start uint64) {
	v := ix.volumes[id]
	if v == nil || ix.opt.OnLoaded == nil {
		return
	}
	for at := start; at < start+regionSectors; at += lockedSectors {
		if list := v.extents.Lookup(at, lockedSectors, ix.found[:0]); len(list) > 0 {
			ix.opt.OnLoaded(id, list)
		}
	}
}
