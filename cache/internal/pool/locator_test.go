package pool

import (
	"context"
	"math/rand/v2"
	"os"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
)

// beforeStart calls test, unless reads would wait, and returns the complete index.
func beforeStart(opt Options, test func(*Index)) *Index {
	ix := New(opt)
	if ix.OpenLocator() {
		test(ix)
	}
	ix.FindFiles()
	ix.Scan()
	ix.Start()
	ix.Replay(context.Background())
	return ix
}

// Locators are made during changes. Each start must find all that the index had, through compaction,
// paging and changes of the log's file.
func TestLocatorFindsWhatTheIndexHad(t *testing.T) {
	rng, j := rand.New(rand.NewPCG(4, 4)), &fakeJournal{}
	opt := options(vfs.NewMem(), j)
	opt.MemoryBytes = 64 << 10
	type sector struct {
		lsn     uint64
		content byte
	}
	ix, model, lsn := Open(opt), map[uint64]sector{}, uint64(0)
	var saver sync.WaitGroup
	var paged, compacted int
	for generation := uint64(1); generation <= 150; generation++ {
		if generation%37 == 1 {
			saver.Go(func() { succeed(t, ix.SaveLocator(t.Context())) })
		}
		for block := uint32(0); block < 20; {
			lsn++
			x := extent.Extent{Kind: extent.Data, Start: lockedSectors - 500 + rng.Uint64N(1000), Sectors: 1 + rng.Uint64N(40), LSN: lsn}
			if x.Loc = (extent.Location{Ref: generation, Sector: block * 8}); generation%20 == 1 { // never overwritten
				x.Start = lsn * 100
			}
			ix.Add(testVolume, x, 7)
			for i := range x.Sectors {
				model[x.Start+i] = sector{lsn, blockOf(generation, block+uint32(i/8))[0]}
			}
			_, block = blocksOf(&x)
		}
		if generation%25 != 0 { // otherwise the journal still has it
			handOver(t, ix, generation, 25)
		}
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
		saver.Wait()
		ix.Close()
		found := 0
		ix = beforeStart(opt, func(ix *Index) {
			for at, want := range model {
				part := []extent.Extent{{Kind: extent.Data, Start: at, Sectors: 1, LSN: want.lsn}}
				for _, version := range []uint64{7, 8} {
					piece := []readcache.Piece{{Version: version, Data: make([]byte, extent.SectorSize)}}
					ix.Read(t.Context(), testVolume, part, piece, false, func(extent.Extent) { found++ })
					if piece[0].Found != (version == 7) || piece[0].Found && piece[0].Data[0] != want.content {
						t.Fatalf("generation %d, sector %d, version %d: found %t, content %d", generation, at, version, piece[0].Found, piece[0].Data[0])
					}
				}
			}
		})
		if found != len(model) {
			t.Fatalf("generation %d: %d of %d sectors", generation, found, len(model))
		}
		handOver(t, ix, generation, 25)
	}
	defer ix.Close()
	if rounds := ix.round; paged < 20 || compacted < 50 || rounds < 3 {
		t.Errorf("%d files paged, %d compacted, %d rounds of the log", paged, compacted, rounds)
	}
}

func TestFirstReadCostsTheSameInALargerPool(t *testing.T) {
	measure := func(extents uint64) (read int) {
		disk := vfs.NewMem()
		opt := options(disk, &fakeJournal{})
		opt.MemoryBytes = 1 << 30
		volume := func(n uint64) uuid.UUID { return uuid.UUID{byte(n % 3)} }
		nth := func(n uint64) extent.Extent {
			x := write(n)
			x.Start, x.Loc.Ref = n*lineSectors*40, n/200+1
			x.Loc.Sector = uint32(n % 200 * 8)
			return x
		}
		ix := Open(opt)
		for n := range extents {
			ix.Add(volume(n), nth(n), 7)
		}
		ix.Settle(t.Context())
		succeed(t, ix.SaveLocator(t.Context()))
		ix.Close()
		opt.FS = vfs.Faulty(disk, func(op vfs.Op, name string, _ int64, n int) error {
			if op == vfs.OpRead && name == opt.Path+locatorSuffix {
				read += n
			}
			return nil
		})
		found := 0
		beforeStart(opt, func(ix *Index) {
			late := nth(extents/3*3 + 1)
			ix.Add(testVolume, late, 7)
			found = hits(t, ix, 7, nth(1), nth(extents/6*3+1), nth(extents/3*3-2), late)
			if n := len(ix.locator.recent); n != 1 {
				t.Errorf("%d writes were read from the log", n-1)
			}
		}).Close()
		if found != 4 {
			t.Errorf("%d extents: %d of 4 hits", extents, found)
		}
		return read
	}
	if small, large := measure(4000), measure(40000); large > 2*small {
		t.Errorf("the starts read %d and %d bytes", small, large)
	}
}

// A power cut takes the end of the log, but leaves the locator. The log then grows beyond that position again.
func TestLocatorAheadOfTheLogIsDeleted(t *testing.T) {
	disk := vfs.NewMem()
	opt := options(disk, &fakeJournal{})
	ix := Open(opt)
	ix.Add(testVolume, write(0), 7)
	ix.Settle(t.Context())
	succeed(t, ix.SaveLocator(t.Context()))
	ix.Close()
	for _, suffix := range suffixes {
		succeed(t, vfs.WriteFile(disk, opt.Path+suffix, nil, 0o600))
	}
	ix = beforeStart(opt, func(*Index) {})
	if ix.Add(testVolume, write(1), 7); !ix.LocatorDue() {
		t.Error("no locator is due")
	}
	ix.Close()
	beforeStart(opt, func(*Index) { t.Error("a start uses the locator, which does not lead to the last write") }).Close()
}

// Whatever the locator has, a read returns the right data or none, and the index still loads.
func FuzzLocator(f *testing.F) {
	f.Add(uint16(0), []byte{5})
	f.Add(uint16(5), []byte{16})
	f.Add(uint16(60), []byte{255, 255})
	f.Add(uint16(200), make([]byte, trailerBytes))
	f.Fuzz(func(t *testing.T, at uint16, content []byte) {
		opt := options(vfs.NewMem(), &fakeJournal{})
		ix := Open(opt)
		list := []extent.Extent{write(0), write(1), write(2), write(13)}
		for _, x := range list {
			ix.Add(testVolume, x, 7)
		}
		ix.Settle(t.Context())
		succeed(t, ix.SaveLocator(t.Context()))
		ix.Close()
		file, err := opt.FS.OpenFile(opt.Path+locatorSuffix, os.O_RDWR, 0)
		succeed(t, err)
		_, err = file.WriteAt(content, int64(at))
		succeed(t, err)
		ix = beforeStart(opt, func(ix *Index) { hits(t, ix, 7, list...) })
		defer ix.Close()
		if n := hits(t, ix, 7, list...); n != len(list) {
			t.Errorf("%d hits after the load", n)
		}
	})
}
