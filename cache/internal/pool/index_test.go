package pool

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/aio"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
)

// fakeJournal fills each block with its generation plus its number.
type fakeJournal struct {
	expiring  uint64
	head      uint64 // 0: later than all
	reads     int
	staleRead bool // the page cache has other content

	prefetched [][2]uint32 // first block and count
}

func blockOf(generation uint64, block uint32) []byte {
	return bytes.Repeat([]byte{byte(generation) + byte(block)}, blockBytes)
}

func (j *fakeJournal) Holds(generation uint64) bool {
	head, _ := j.Head()
	return generation >= j.expiring && generation <= head
}

func (j *fakeJournal) Head() (uint64, int64) { return cmp.Or(j.head, 1<<20), bulkBatchBytes }
func (j *fakeJournal) Expiring() uint64      { return j.expiring }
func (*fakeJournal) Direct() bool            { return true }
func (*fakeJournal) Sum(block []byte) uint32 { return uint32(xxh3.Hash(block)) }

func (j *fakeJournal) Prefetch(_ uint64, block, n uint32) {
	j.prefetched = append(j.prefetched, [2]uint32{block, n})
}

func (j *fakeJournal) Sums(out []uint32, generation uint64, block, n uint32) []uint32 {
	for i := range n {
		out = append(out, j.Sum(blockOf(generation, block+i)))
	}
	return out
}

func (j *fakeJournal) ReadFor(_ context.Context, generation uint64, block uint32, p []byte, direct bool) error {
	if j.reads++; j.staleRead && !direct {
		generation--
	}
	for ; len(p) > 0; block++ {
		p = p[copy(p, blockOf(generation, block)):]
	}
	return nil
}

func (j *fakeJournal) ReadQueued(ctx context.Context, _ *aio.Queue, generation uint64, block uint32, p []byte) error {
	return j.ReadFor(ctx, generation, block, p, true)
}

var testVolume = uuid.UUID{1}

func options(disk vfs.FS, j *fakeJournal) Options {
	return Options{FS: disk, Path: "/readcache", Journal: j, Dir: "/", SegmentBytes: 1 << 20, MemoryBytes: 1 << 20, Logger: slog.New(slog.DiscardHandler)}
}

// write returns the n-th write of 4 KiB. A segment takes ten, and addresses recur after 25.
func write(n uint64) extent.Extent {
	return extent.Extent{Kind: extent.Data, Start: n % 25 * 8, Sectors: 8, LSN: n + 1, Loc: extent.Location{Ref: n/10 + 1, Sector: uint32(n % 10 * 8)}}
}

func dropAll(uuid.UUID, []extent.Extent) bool { return true }

func contents(ix *Index) []extent.Extent { return ix.Lookup(testVolume, 0, extent.MaxSectors, nil) }

// hits reads the extents in a version, and returns how many were found.
func hits(t *testing.T, ix *Index, version uint64, list ...extent.Extent) (n int) {
	pieces := make([]readcache.Piece, len(list))
	for i := range pieces {
		pieces[i] = readcache.Piece{Version: version, Data: make([]byte, blockBytes)}
	}
	ix.Read(context.Background(), testVolume, list, pieces, false, func(extent.Extent) { n++ })
	for i, x := range list {
		if pieces[i].Found && !bytes.Equal(pieces[i].Data, blockOf(x.Loc.Ref, x.Loc.Sector/8)) {
			t.Errorf("wrong data for %+v", x)
		}
	}
	return n
}

func TestRead(t *testing.T) {
	j := &fakeJournal{}
	ix := newIndex(options(nil, j))
	for n := range uint64(20) {
		ix.Add(testVolume, write(n), 7)
	}
	if n := hits(t, ix, 7, contents(ix)...); n != 20 || j.reads != 2 {
		t.Errorf("%d hits in %d reads, want 20 in one for each segment", n, j.reads)
	}
	if hits(t, ix, 7, write(25)) != 0 {
		t.Error("an overwritten block was returned")
	}
	if hits(t, ix, 8, write(1)) != 0 {
		t.Error("a block of another history was returned")
	}
	if j.staleRead = true; hits(t, ix, 7, write(2)) != 1 {
		t.Error("a stale page hides an intact block")
	}
}

func TestMemoryIsBounded(t *testing.T) {
	ix := newIndex(options(nil, &fakeJournal{}))
	ix.opt.MemoryBytes = 12 << 10
	for n := range uint64(200) {
		ix.Add(testVolume, write(n), 7)
	}
	if !ix.NeedsCleaning() || ix.Add(testVolume, write(200), 7) || ix.memoryLocked() > 17<<10 {
		t.Errorf("an index of %d bytes needs no cleaning, or took an extent", ix.memoryLocked())
	}
}

// A restart loses nothing, a power cut leaves only correct entries, and the files stay small.
func TestLogAcrossRestarts(t *testing.T) {
	rng, disk, j := rand.New(rand.NewPCG(1, 1)), vfs.NewMem(), &fakeJournal{}
	ix := Open(options(disk, j))
	for n := range uint64(600) {
		j.expiring = max(n/10, 2) - 2
		ix.NeedsCleaning()
		for _, s := range allSegments(ix) {
			if s.Due {
				ix.Expire(s.ID, dropAll)
			}
		}
		ix.Add(testVolume, write(n), 7)
		if n%7 == 0 {
			ix.Remove(testVolume, write(n+20))
		}
		ix.Settle(t.Context())
		if rng.IntN(10) > 0 {
			continue
		}
		crashed := Open(options(disk.CrashClone(rng, vfs.CrashOptions{}), j))
		if list := contents(crashed); hits(t, crashed, 7, list...) != len(list) {
			t.Fatalf("write %d: a power cut left unreadable entries", n)
		}
		crashed.Close()
		want := contents(ix)
		ix.Close()
		if ix = Open(options(disk, j)); !slices.Equal(contents(ix), want) || ix.Bytes(testVolume) != int64(len(want))*blockBytes {
			t.Fatalf("write %d: got %v, want %v", n, contents(ix), want)
		}
	}
	ix.Close()
	for _, suffix := range suffixes {
		if info, err := disk.Stat("/readcache" + suffix); err != nil || info.Size > 4096 {
			t.Errorf("%+v, %v", info, err)
		}
	}
	opt := options(disk, j)
	opt.Incarnation = uuid.UUID{9}
	ix = Open(opt)
	defer ix.Close()
	if len(contents(ix)) > 0 {
		t.Error("the index of another journal was loaded")
	}
}

func FuzzReplay(f *testing.F) {
	ix := newIndex(options(nil, &fakeJournal{}))
	ix.Add(testVolume, write(3), 7)
	ix.Remove(testVolume, extent.Extent{Start: 25, Sectors: 2, LSN: math.MaxUint64})
	f.Add(ix.pending)
	f.Fuzz(func(t *testing.T, frame []byte) {
		ix := newIndex(options(nil, &fakeJournal{}))
		ix.replay(frame)
		var sectors uint64
		for _, x := range contents(ix) {
			if sectors += x.Sectors; x.Validate() != nil {
				t.Errorf("invalid extent %+v", x)
			}
		}
		if got := ix.Bytes(testVolume); got != int64(sectors)*extent.SectorSize {
			t.Errorf("%d bytes in %d sectors", got, sectors)
		}
	})
}
