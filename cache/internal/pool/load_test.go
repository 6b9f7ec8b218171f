package pool

import (
	"context"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
)

// Open returns a complete index.
func Open(opt Options) *Index {
	ix := New(opt)
	ix.FindFiles()
	ix.Scan()
	ix.Start()
	ix.Replay(context.Background())
	return ix
}

// replay applies the changes of a frame to an empty index, and reports whether all were valid.
func (ix *Index) replay(frame []byte) bool {
	ix.backlogs = backlogs{}
	defer ix.Replay(context.Background())
	return ix.backlogs.sort(frame, math.MaxUint64, false)
}

// Each start is interrupted at some stage, by a stop or a power cut. The changes cross the borders of
// regions. An index that never restarts is the model.
func TestChangesWhileLoading(t *testing.T) {
	rng, disk, j := rand.New(rand.NewPCG(5, 5)), vfs.NewMem(), &fakeJournal{}
	model, lsn := newIndex(options(nil, j)), uint64(0)
	model.opt.MemoryBytes = 1 << 30
	somewhere := func() uint64 { return (1+rng.Uint64N(4))*regionSectors - 128 + rng.Uint64N(32)*blockSectors }
	change := func(ix *Index) {
		for range rng.IntN(20) {
			lsn++
			x := extent.Extent{Kind: extent.Data, Start: somewhere(), Sectors: (1 + rng.Uint64N(4)) * blockSectors, LSN: lsn}
			x.Loc = extent.Location{Ref: lsn/50 + 1, Sector: uint32(lsn % 50 * 4 * blockSectors)}
			switch kind := rng.IntN(100); {
			case kind == 0:
				model.Drop(testVolume)
				ix.Drop(testVolume)
			case kind < 20:
				x.Sectors, x.LSN = x.Sectors+rng.Uint64N(2)*regionSectors, rng.Uint64N(lsn)
				model.Remove(testVolume, x)
				ix.Remove(testVolume, x)
			case !model.Add(testVolume, x, 7) || !ix.Add(testVolume, x, 7):
				t.Fatal("an extent was refused")
			}
		}
	}
	blocks := func(ix *Index) (list []extent.Extent) {
		for _, x := range contents(ix) {
			for at := x.Start; at < x.End(); at += blockSectors {
				list = append(list, x.Part(at, blockSectors))
			}
		}
		return list
	}
	crash := func() {
		ix := Open(options(disk.CrashClone(rng, vfs.CrashOptions{}), j))
		defer ix.Close()
		if list := blocks(ix); hits(t, ix, 7, list...) != len(list) || hits(t, ix, 8, list...) != 0 {
			t.Fatalf("LSN %d: a power cut left unreadable entries, or those of another version", lsn)
		}
	}
	for range 50 {
		ix := New(options(disk, j))
		change(ix)
		ix.Scan()
		change(ix)
		crash()
		ix.Start()
		change(ix)
		ix.Settle(t.Context())
		crash()
		at := somewhere()
		if got, want := ix.Lookup(testVolume, at, 64, nil), model.Lookup(testVolume, at, 64, nil); !slices.Equal(got, want) {
			t.Fatalf("LSN %d: while loading, the index has %v, want %v", lsn, got, want)
		}
		if rng.IntN(2) == 0 {
			ix.Replay(t.Context())
			change(ix)
			if list := blocks(ix); !slices.Equal(list, blocks(model)) || hits(t, ix, 7, list...) != len(list) {
				t.Fatalf("LSN %d: the index has %v, want %v", lsn, contents(ix), contents(model))
			}
			if got, want := ix.Summary().Bytes, model.Summary().Bytes; got != want {
				t.Fatalf("LSN %d: %d live bytes, want %d", lsn, got, want)
			}
		}
		ix.Close()
	}
}

func TestLookupLoadsOnlyItsRegion(t *testing.T) {
	for _, regions := range []uint64{3, 30} {
		opt := options(vfs.NewMem(), &fakeJournal{})
		ix := Open(opt)
		for n := range 10 * regions {
			x := write(n)
			x.Start += n % regions * regionSectors
			ix.Add(testVolume, x, 7)
		}
		want := ix.Lookup(testVolume, regionSectors, regionSectors, nil)
		ix.Close()
		var announced []extent.Extent
		opt.OnLoaded = func(_ uuid.UUID, list []extent.Extent) { announced = append(announced, list...) }
		ix = New(opt)
		ix.Scan()
		ix.Start()
		if hits(t, ix, 7, want[0]) != 1 || !slices.Equal(announced, want) || ix.Bytes(testVolume) != int64(len(want))*blockBytes {
			t.Errorf("of %d regions, a read has loaded %d bytes: %v", regions, ix.Bytes(testVolume), announced)
		}
		ix.Close()
	}
}

// The log's previous file must stay until the segments that it describes have been logged again, even if
// the first of their extents to be loaded is in the current file.
func TestLoadingKeepsThePreviousLog(t *testing.T) {
	disk, j := vfs.NewMem(), &fakeJournal{}
	ix := Open(options(disk, j))
	old, late := write(0), write(1)
	old.Start += regionSectors
	ix.Add(testVolume, old, 7)
	churn := func() {
		for n := range uint64(200) {
			ix.Add(uuid.UUID{2}, write(10+n%2), 7)
			ix.Settle(t.Context())
		}
	}
	for life, complete := range []bool{true, false, true, true} {
		ix.Close()
		ix = New(options(disk, j))
		ix.Scan()
		ix.Start()
		if complete {
			ix.Replay(t.Context())
		}
		churn()
		if life == 0 { // the log has changed files
			ix.Add(testVolume, late, 7)
		}
	}
	defer ix.Close()
	if got := contents(ix); !slices.Equal(got, []extent.Extent{late, old}) {
		t.Errorf("the index has %v", got)
	}
}

func TestLoadingIgnoresSegmentsBeyondARolledBackJournal(t *testing.T) {
	disk := vfs.NewMem()
	ix := Open(options(disk, &fakeJournal{}))
	ix.Add(testVolume, write(0), 7)
	ix.Add(testVolume, write(10), 7)
	ix.Close()
	j := &fakeJournal{head: 1}
	ix = New(options(disk, j))
	defer ix.Close()
	j.head = 2
	ix.Scan()
	ix.Start()
	if got := contents(ix); !slices.Equal(got, []extent.Extent{write(0)}) {
		t.Errorf("the index has %v", got)
	}
}
