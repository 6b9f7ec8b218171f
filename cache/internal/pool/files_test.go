package pool

import (
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

// allSegments lists the files and then the journal's segments, oldest first.
func allSegments(ix *Index) []Segment {
	return append(slices.Collect(ix.Search(new(Cursor), math.MaxInt)), ix.Summary().Journaled...)
}

func succeed(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// handOver does what the journal does before it reuses a slot. The file gets its first n blocks.
func handOver(t *testing.T, ix *Index, generation uint64, n uint32) {
	t.Helper()
	succeed(t, ix.Grow(nil))
	ix.Exchange(generation, func(spare, kept string) bool {
		succeed(t, ix.opt.FS.Remove(spare))
		succeed(t, vfs.Replace(ix.opt.FS, kept, ".tmp", 0o600, func(f vfs.File) error {
			for block := range n {
				_, err := f.WriteAt(blockOf(generation, block), int64(block)*blockBytes)
				succeed(t, err)
			}
			return f.Truncate(ix.opt.SegmentBytes)
		}))
		return true
	})
	ix.opt.Journal.(*fakeJournal).expiring = generation + 1
}

// Each sector keeps its content through compaction, paging and restarts, and the log stays small.
func TestFilesAgainstAModel(t *testing.T) {
	rng, disk, j := rand.New(rand.NewPCG(2, 2)), vfs.NewMem(), &fakeJournal{}
	opt := options(disk, j)
	opt.MemoryBytes = 64 << 10
	ix, model, lsn := Open(opt), map[uint64]byte{}, uint64(0)
	var paged, compacted int
	for generation := uint64(1); generation <= 150; generation++ {
		for block := uint32(0); block < 20; lsn++ {
			x := extent.Extent{Kind: extent.Data, Start: rng.Uint64N(1000), Sectors: 1 + rng.Uint64N(40), LSN: lsn + 1, Loc: extent.Location{Ref: generation, Sector: block * 8}}
			if generation == 1 { // never overwritten, and longer than a step of compaction
				x.Start, x.Sectors = 2003, 190
			}
			ix.Add(testVolume, x, 7)
			for i := range x.Sectors {
				model[x.Start+i] = blockOf(generation, block+uint32(i/8))[0]
			}
			_, block = blocksOf(&x)
		}
		handOver(t, ix, generation, 25)
		if ix.PageSeals() {
			paged++
		}
		if all := allSegments(ix); len(all) > 8 {
			if s := all[rng.IntN(len(all))]; s.Garbage > 0 {
				succeed(t, ix.Compact(s.ID))
				ix.DeleteFile(s.ID)
				compacted++
			}
		}
		if ix.Settle(t.Context()); generation%25 != 0 {
			continue
		}
		ix.Close()
		ix = Open(opt)
		for sector, want := range model {
			piece := []readcache.Piece{{Version: 7, Data: make([]byte, extent.SectorSize)}}
			part := ix.Lookup(testVolume, sector, 1, nil)
			if ix.Read(t.Context(), testVolume, part, piece[:len(part)], false, nil); !piece[0].Found || piece[0].Data[0] != want {
				t.Fatalf("generation %d: sector %d at %+v has %d, want %d", generation, sector, part, piece[0].Data[0], want)
			}
		}
	}
	defer ix.Close()
	if rounds := ix.round; paged < 20 || compacted < 100 || rounds < 3 {
		t.Errorf("%d files paged, %d compacted, %d rounds of the log", paged, compacted, rounds)
	}
	for _, s := range allSegments(ix) {
		ix.Expire(s.ID, dropAll)
	}
	if ix.memoryLocked() != 0 {
		t.Errorf("an empty index counts %d bytes", ix.memoryLocked())
	}
}

func TestOpenDeletesFilesThatCouldMisleadTheJournal(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*Options)
		want   []uint64
	}{
		"same journal":    {func(*Options) {}, []uint64{1, 2, 3}},
		"rolled back":     {func(o *Options) { o.Journal = &fakeJournal{expiring: 2, head: 2} }, []uint64{1}},
		"another journal": {func(o *Options) { o.Incarnation = uuid.UUID{9} }, nil},
		"smaller cache": {func(o *Options) {
			kept, err := Trim(o.FS, o.Dir, o.SegmentBytes, o.SegmentBytes, 0)
			if kept != o.SegmentBytes || err != nil {
				t.Errorf("%d bytes are kept: %v", kept, err)
			}
		}, []uint64{3}},
	} {
		opt := options(vfs.NewMem(), &fakeJournal{})
		ix := Open(opt)
		for generation := range uint64(3) {
			ix.Add(testVolume, write(10*generation), 7)
			handOver(t, ix, generation+1, 1)
		}
		ix.Close()
		c.change(&opt)
		Open(opt).Close()
		var got []uint64
		for _, info := range listFiles(opt.FS, opt.Dir) {
			got = append(got, idOf(info.Name))
		}
		if !slices.Equal(got, c.want) {
			t.Errorf("%s: files %v are left, want %v", name, got, c.want)
		}
	}
}

// unsummed makes the seals zeros, which take no memory in a vfs.Mem.
type unsummed struct {
	*fakeJournal
	sum uint32
}

func (j *unsummed) Sums(out []uint32, _ uint64, _, n uint32) []uint32 {
	for range n {
		out = append(out, j.sum)
	}
	return out
}

// With the default memory, the index covers a terabyte of large writes, or 4 GiB of scattered blocks.
// Outside the long tier, both data and memory are a sixteenth of that.
func TestIndexStaysWithinItsMemory(t *testing.T) {
	testtier.SlowUnderRace(t)
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	scale := uint64(testtier.Long.Pick(16, 1))
	for _, c := range []struct{ total, write, stride uint64 }{{1e12, 1 << 20, 1}, {4 << 30, 4096, 7919}} {
		j := &unsummed{fakeJournal: &fakeJournal{}}
		opt := options(vfs.NewMem(), nil)
		opt.Journal, opt.SegmentBytes, opt.MemoryBytes = j, 64<<20, 64<<20/int64(scale)
		before, ix := heap(), newIndex(opt)
		writes, perSegment, sectors := c.total/scale/c.write, 64<<20/c.write, c.write/extent.SectorSize
		for n := range writes {
			x := extent.Extent{Kind: extent.Data, Start: n * c.stride % writes * sectors, Sectors: sectors, LSN: n + 1}
			x.Loc = extent.Location{Ref: n/perSegment + 1, Sector: uint32(n % perSegment * sectors)}
			if j.sum, ix.pending = identity(testVolume, &x, 7), ix.pending[:0]; !ix.Add(testVolume, x, 7) {
				t.Fatalf("write %d of %d was refused", n, writes)
			}
			if (n+1)%perSegment == 0 {
				ix.addFileLocked(x.Loc.Ref)
			}
			if ix.OverMemory() {
				ix.PageSeals()
			}
		}
		ix.opt.FS, opt.FS = nil, nil
		used := heap() - before
		if t.Logf("writes of %d bytes: %d bytes of memory, %d counted", c.write, used, ix.memoryLocked()); ix.OverMemory() || used > opt.MemoryBytes/4*5 {
			t.Errorf("the limit is %d bytes", opt.MemoryBytes)
		}
	}
}

func FuzzIDOf(f *testing.F) {
	f.Add("cached-00000000-4000000000010000.seals")
	f.Fuzz(func(t *testing.T, name string) {
		ix := &Index{}
		if id := idOf(name); idOf(ix.path(id)) != id {
			t.Errorf("ID %x does not survive its name", id)
		}
	})
}
