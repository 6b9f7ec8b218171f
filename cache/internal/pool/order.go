package pool

import (
	"cmp"
	"container/heap"
	"iter"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

// The index keeps totals and orders of its segments up to date, so that no caller has to visit all of
// them (N7).

// totals are sums over all segments.
type totals struct {
	sectors, fileSectors int64 // that are live
	liveFiles            int64 // that have live data
	memory               int64 // bytes
	logBytes             int64 // that the log needs for the live data
}

// count adds a segment to the totals, or subtracts it if sign is -1.
func (t *totals) count(s *segment, sign int64) {
	sectors := int64(s.sectors)
	t.sectors += sign * sectors
	t.memory += sign * s.memory()
	t.logBytes += sign * (s.extents*loggedExtentBytes + min(sectors/blockSectors, int64(len(s.seals)))*sealBytes)
	if s.file != nil {
		t.fileSectors += sign * sectors
		t.liveFiles += sign * min(sectors, 1)
	}
}

// beginChangeLocked precedes each change of a segment's counts, seals or file, and endChangeLocked follows it.
func (ix *Index) beginChangeLocked(s *segment) { ix.totals.count(s, -1) }

func (ix *Index) endChangeLocked(s *segment) {
	ix.totals.count(s, 1)
	if s.file != nil && !ix.Loading() { // Replay orders all files at its end
		heap.Fix(&ix.emptiest, s.file.places[byGarbage])
	}
}

// The orders of a fileHeap.
const (
	byGarbage = iota
	byResidentAge
	orders
)

// fileHeap implements heap.Interface. Its first file is the emptiest, or the oldest with seals in memory.
type fileHeap struct {
	order int
	files []*file
}

// weight ranks files by their live blocks. Among empty ones, those that still take memory come first.
func (f *file) weight() int64 {
	switch {
	case f.segment == nil:
		return 0
	case f.segment.sectors == 0:
		return -1
	}
	return f.segment.blocks
}

func (h *fileHeap) compare(a, b *file) int {
	if h.order == byGarbage && a.weight() != b.weight() {
		return cmp.Compare(a.weight(), b.weight())
	}
	return byAge(a.id, b.id)
}

func (h *fileHeap) Len() int           { return len(h.files) }
func (h *fileHeap) Less(i, j int) bool { return h.compare(h.files[i], h.files[j]) < 0 }

func (h *fileHeap) Swap(i, j int) {
	h.files[i], h.files[j] = h.files[j], h.files[i]
	h.files[i].places[h.order], h.files[j].places[h.order] = i, j
}

func (h *fileHeap) Push(x any) {
	f := x.(*file)
	f.places[h.order], h.files = len(h.files), append(h.files, f)
}

func (h *fileHeap) Pop() any {
	last := len(h.files) - 1
	f := h.files[last]
	h.files[last], h.files = nil, h.files[:last]
	return f
}

func (h *fileHeap) has(f *file) bool {
	i := f.places[h.order]
	return i < len(h.files) && h.files[i] == f
}

func (h *fileHeap) remove(f *file) {
	if h.has(f) {
		heap.Remove(h, f.places[h.order])
	}
}

// firstExcept returns the first file that has another ID, or nil.
func (h *fileHeap) firstExcept(id uint64) *file {
	switch {
	case len(h.files) > 0 && h.files[0].id != id:
		return h.files[0]
	case len(h.files) < 2:
		return nil
	}
	return slices.MinFunc(h.files[1:min(3, len(h.files))], h.compare)
}

// addFileLocked enters a file, with the segment of that ID if there is one.
func (ix *Index) addFileLocked(id uint64) {
	f := &file{id: id}
	ix.files[id] = f
	heap.Push(&ix.emptiest, f)
	older := ix.aged.Back() // only files that the pool has made during the journal's last lap are newer
	for older != nil && byAge(older.Value.(*file).id, id) > 0 {
		older = older.Prev()
	}
	if older == nil {
		f.aged = ix.aged.PushFront(f)
	} else {
		f.aged = ix.aged.InsertAfter(f, older)
	}
	if s := ix.segments[id]; s != nil {
		ix.beginChangeLocked(s)
		ix.attachLocked(s, f)
		ix.endChangeLocked(s)
	}
}

func (ix *Index) removeFileLocked(f *file) {
	if s := f.segment; s != nil { // it is lost now
		ix.beginChangeLocked(s)
		s.file, ix.journaled[s.id] = nil, s
		ix.endChangeLocked(s)
	}
	delete(ix.files, f.id)
	ix.aged.Remove(f.aged)
	ix.emptiest.remove(f)
	ix.resident.remove(f)
}

func (ix *Index) attachLocked(s *segment, f *file) {
	delete(ix.journaled, s.id)
	s.file, f.segment = f, s
	if !f.paged {
		heap.Push(&ix.resident, f)
	}
}

// addSegmentLocked enters an empty segment.
func (ix *Index) addSegmentLocked(id uint64) *segment {
	s := &segment{id: id, volumes: map[uuid.UUID]*holding{}, round: ix.round}
	ix.segments[id], s.logged = s, ix.logged.PushBack(s)
	if f := ix.files[id]; f != nil {
		ix.attachLocked(s, f)
	} else {
		ix.journaled[id] = s
	}
	ix.endChangeLocked(s)
	return s
}

func (ix *Index) removeSegmentLocked(s *segment) {
	ix.totals.count(s, -1)
	delete(ix.segments, s.id)
	delete(ix.journaled, s.id)
	ix.logged.Remove(s.logged)
	if f := s.file; f != nil {
		f.segment = nil
		heap.Fix(&ix.emptiest, f.places[byGarbage])
		ix.resident.remove(f)
	}
}

// Segment describes a segment of the journal that the index knows, or a file that is no spare.
type Segment struct {
	ID      uint64
	InFile  bool
	Lost    bool    // the journal has overwritten it
	Due     bool    // it is lost, or will be soon
	Bytes   int64   // that are live
	Garbage float64 // the share of a file that compaction would free
	Memory  int64   // bytes of the index
}

// describeLocked returns the zero Segment for nil.
func (ix *Index) describeLocked(f *file) Segment {
	if f == nil {
		return Segment{}
	}
	x, s := Segment{ID: f.id, InFile: true, Garbage: 1}, f.segment
	if s == nil {
		return x
	}
	x.Bytes, x.Memory = int64(s.sectors)*extent.SectorSize, s.memory()
	switch {
	case s.sectors == 0:
	case f.id == ix.output.id:
		x.Garbage = 0
	default:
		x.Garbage = 1 - float64(s.blocks)/float64(ix.opt.SegmentBytes/blockBytes-int64(ix.stepBlocks()))
	}
	return x
}

// Summary describes all segments.
type Summary struct {
	Bytes      int64 // that are live
	LiveFiles  int   // that have such bytes
	MeanMemory int64 // bytes of the index

	Emptiest, Oldest Segment   // among the files; zero if there is none
	Journaled        []Segment // those without a file, oldest first
}

// Summary takes time in proportion to the journal's size, but not to the pool's.
func (ix *Index) Summary() Summary {
	ix.mu.RLock()
	ix.assertTotalsLocked()
	sum := Summary{
		Bytes: ix.totals.sectors * extent.SectorSize, LiveFiles: int(ix.totals.liveFiles),
		MeanMemory: ix.totals.memory / int64(max(len(ix.files)+len(ix.journaled), 1)),
		Emptiest:   ix.describeLocked(ix.emptiest.firstExcept(ix.output.id)),
	}
	if oldest := ix.aged.Front(); oldest != nil {
		sum.Oldest = ix.describeLocked(oldest.Value.(*file))
	}
	output := ix.describeLocked(ix.files[ix.output.id]) // its unwritten blocks are no garbage
	if !sum.Emptiest.InFile || output.InFile && output.Garbage > sum.Emptiest.Garbage {
		sum.Emptiest = output
	}
	for id, s := range ix.journaled {
		lost := !ix.opt.Journal.Holds(id)
		sum.Journaled = append(sum.Journaled, Segment{
			ID: id, Lost: lost, Due: lost || id <= ix.floor, Bytes: int64(s.sectors) * extent.SectorSize, Memory: s.memory(),
		})
	}
	ix.mu.RUnlock()
	slices.SortFunc(sum.Journaled, func(a, b Segment) int { return byAge(a.ID, b.ID) })
	return sum
}

// Cursor records the file at which a search resumes. The zero value starts at the oldest file.
type Cursor struct{ id uint64 }

// Search yields up to limit files by age, from the cursor on and round to it again, and advances the
// cursor. It holds no lock while it yields.
func (ix *Index) Search(c *Cursor, limit int) iter.Seq[Segment] {
	return func(yield func(Segment) bool) {
		for i := range limit {
			if s := ix.advance(c, i); !s.InFile || !yield(s) {
				return
			}
		}
	}
}

// advance returns the zero Segment once a search has seen as many files as there are.
func (ix *Index) advance(c *Cursor, seen int) Segment {
	ix.mu.RLock()
	defer ix.mu.RUnlock()
	if seen >= len(ix.files) {
		return Segment{}
	}
	f := cmp.Or(ix.files[c.id], ix.aged.Front().Value.(*file))
	c.id = cmp.Or(f.aged.Next(), ix.aged.Front()).Value.(*file).id
	return ix.describeLocked(f)
}
