package readcache

import (
	"bytes"
	"context"
	"math/rand/v2"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

const memoryLines = 4 << 20 / ChunkSize // of openDisk's memory

// heat reads sectors of one line from the disk as often as their admission takes.
func heat(v *DiskVolume, sector, n, version uint64) {
	for range 8 { // a line may have to displace another from the history first
		v.Retain(piece(sector, n, version))
	}
}

// borrow returns the memory of hot sectors, or nil. The loan is active only in the first case.
func borrow(l *Loan, v *DiskVolume, sector, n, version uint64) [][]byte {
	if !l.Begin(v.d.c, int64(n)*sectorBytes) {
		return nil
	}
	bufs, ok := l.Add(v, sector, n, version, nil)
	if !ok {
		l.Release()
		return nil
	}
	l.Touch(1)
	return bufs
}

func wantPiece(t *testing.T, bufs [][]byte, sector, n, version uint64) {
	t.Helper()
	if !bytes.Equal(bytes.Join(bufs, nil), piece(sector, n, version).Data) {
		t.Errorf("wrong data in %d sectors at %d, version %d", n, sector, version)
	}
}

// isHot reports whether sectors are in memory, and fails the test if they are wrong.
func isHot(t *testing.T, v *DiskVolume, sector, n, version uint64) bool {
	t.Helper()
	var l Loan
	defer l.Release()
	bufs := borrow(&l, v, sector, n, version)
	if bufs != nil {
		wantPiece(t, bufs, sector, n, version)
	}
	return bufs != nil
}

func countHot(t *testing.T, v *DiskVolume, first, lines uint64) (n uint64) {
	t.Helper()
	for line := first; line < first+lines; line++ {
		if isHot(t, v, line*LineSectors, LineSectors, 1) {
			n++
		}
	}
	return n
}

func heatLines(v *DiskVolume, first, lines uint64) {
	for line := first; line < first+lines; line++ {
		heat(v, line*LineSectors, LineSectors, 1)
	}
}

func TestBlocksAreFoundByVolumeAddressAndVersion(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 16)
	if v.Retain(piece(5, 30, 1)); isHot(t, v, 8, 8, 1) {
		t.Error("a block is hot after one read")
	}
	v.Retain(piece(5, 30, 1))
	for _, c := range []struct {
		v                  *DiskVolume
		sector, n, version uint64
		want               bool
	}{
		{v, 8, 24, 1, true}, {v, 9, 1, 1, true}, {v, 15, 10, 1, true},
		{v, 7, 2, 1, false}, {v, 31, 2, 1, false}, // blocks that the reads covered in part
		{v, 8, 8, 2, false}, {v, 8, 8, 0, false}, {v.d.Volume(uuid.UUID{1}), 8, 8, 1, false},
	} {
		if isHot(t, c.v, c.sector, c.n, c.version) != c.want {
			t.Errorf("%d sectors at %d, version %d: hot is not %v", c.n, c.sector, c.version, c.want)
		}
	}
	if v.Retain(piece(16, 8, 2)); !isHot(t, v, 16, 8, 2) || isHot(t, v, 8, 24, 1) {
		t.Error("a new version has not replaced the old one")
	}
	if v.Drop(); isHot(t, v, 8, 8, 1) {
		t.Error("a block is hot after Drop")
	}
}

func TestLentBlocksDoNotChange(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 16)
	c := v.d.c
	heatLines(v, 0, 1)
	var l Loan
	bufs := borrow(&l, v, 3, 100, 1)
	defer l.Release()
	for _, event := range []struct {
		name string
		do   func()
	}{
		{"a new version", func() { heat(v, 8, 8, 2) }},
		{"other blocks", func() { heatLines(v, 1, 8*memoryLines) }},
		{"chunks", func() { fetchInLoops(t, c, 2*memoryLines/3) }},
		{"Drop", func() { v.Drop(); heatLines(v, 1, 8*memoryLines) }},
		{"Close", func() { _ = c.Close() }}, // the clean-up checks its error, and that the memory is unmapped
	} {
		event.do()
		if wantPiece(t, bufs, 3, 100, 1); t.Failed() {
			t.Fatalf("after %s", event.name)
		}
	}
}

// Hosts that never release their loans leave half of the memory to the others.
func TestLoansAreLimited(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 16)
	heatLines(v, 0, memoryLines*7/8)
	hold := func(first, lines uint64) (held uint64) {
		for ; first+held+lines <= memoryLines*7/8; held += lines {
			l := new(Loan)
			t.Cleanup(l.Release)
			if borrow(l, v, (first+held)*LineSectors, lines*LineSectors, 1) == nil {
				break
			}
		}
		return held
	}
	large := hold(0, 2)
	small := hold(large, 1)
	if large < memoryLines/4 || small == 0 || large+small > memoryLines/2 {
		t.Fatalf("large loans hold %d of %d lines, and small ones %d", large, memoryLines, small)
	}
	for range 8 {
		heatLines(v, 1000, memoryLines/4)
	}
	for line := uint64(1000); line < 1000+memoryLines/4; line++ {
		var l Loan
		p := Piece{Sector: line * LineSectors, Version: 1, Data: make([]byte, ChunkSize)}
		if l.Recall(v, &p); !p.Found {
			t.Fatalf("line %d was not admitted", line)
		}
		l.Release()
		wantPiece(t, [][]byte{p.Data}, p.Sector, LineSectors, 1)
	}
}

// The hot data is not read at all while the scans last.
func TestScansLeaveHotBlocks(t *testing.T) {
	for _, lines := range []uint64{2 * memoryLines, 20 * memoryLines} {
		v := openDisk(t, vfs.NewMem(), 16)
		heatLines(v, 0, memoryLines*7/8)
		for range 3 {
			for line := range lines {
				v.Retain(piece((1000+line)*LineSectors, LineSectors, 1))
			}
		}
		if n := countHot(t, v, 0, memoryLines*7/8); n != memoryLines*7/8 {
			t.Errorf("scans of %d lines left %d hot", lines, n)
		}
	}
}

func TestSmallReadsBeyondTheMemoryAreRarelyCopied(t *testing.T) {
	const blocks = memoryLines * cellsPerFrame
	v, rng := openDisk(t, vfs.NewMem(), 16), rand.New(rand.NewPCG(1, 1))
	// read makes so many random reads for each of n blocks, and returns the shares of hits and of admissions.
	read := func(first, n uint64, times int) (hit, copied float64) {
		share := 1 / float64(times*int(n))
		for range times * int(n) {
			sector := (first + rng.Uint64N(n)) * blockSectors
			if isHot(t, v, sector, blockSectors, 1) {
				hit += share
			} else if v.Retain(piece(sector, blockSectors, 1)); v.d.c.blocks.find(v.blockKey(sector)) != 0 {
				copied += share
			}
		}
		return hit, copied
	}
	read(0, 3*blocks, 4)
	if hit, copied := read(0, 3*blocks, 4); hit < 0.25 || copied > hit/8 {
		t.Errorf("%.2f of the reads hit, and %.2f were copied", hit, copied)
	}
	read(4*blocks, blocks/2, 64)
	if hit, _ := read(4*blocks, blocks/2, 1); hit < 0.95 {
		t.Errorf("of new data that fits, %.2f of the reads hit", hit)
	}
}

func TestBlocksInUseOutlastOthers(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 16)
	heatLines(v, 0, 8)
	for line := range uint64(10 * memoryLines) {
		if heatLines(v, 1000+line, 1); line%8 == 0 && countHot(t, v, 0, 8) != 8 {
			t.Fatalf("evicted by line %d", line)
		}
	}
	if n := countHot(t, v, 1000, 10*memoryLines); n < memoryLines/2 || n > memoryLines*7/8-8 {
		t.Errorf("%d other lines are hot", n)
	}
}

// fetchInLoops reads n chunks ten times, and returns the fetches of the last round.
func fetchInLoops(t *testing.T, c *Cache, n uint32) (fetches int) {
	for range 10 {
		fetches = 0
		for chunk := range n {
			ref, err := c.Get(ctx, Key{Volume: vol, Chunk: chunk}, func(_ context.Context, into []byte) (int, error) {
				fetches++
				return copy(into, bytes.Repeat([]byte{0xee}, ChunkSize)), nil
			})
			if err != nil {
				t.Fatal(err)
			}
			ref.Release()
		}
	}
	return fetches
}

func TestBlocksYieldMemoryToChunksThatAreFetchedAgain(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 16)
	heatLines(v, 0, memoryLines)
	if n := fetchInLoops(t, v.d.c, memoryLines/3); n != 0 {
		t.Errorf("%d chunks are fetched in every round", n)
	}
	fetchInLoops(t, v.d.c, 2*memoryLines/3)
	if n := countHot(t, v, 0, memoryLines); n < memoryLines/2-1 || n > memoryLines*2/3 {
		t.Errorf("%d of %d lines are hot", n, memoryLines)
	}
}

// The test deadlocks if a hit needs one of the locks.
func TestHotBlocksNeedNoLock(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 16)
	heatLines(v, 0, 2)
	v.d.mu.Lock()
	defer v.d.mu.Unlock()
	v.d.c.mu.Lock()
	defer v.d.c.mu.Unlock()
	if !isHot(t, v, 100, 100, 1) {
		t.Error("not hot")
	}
}

func TestBlocksUnderConcurrentEviction(t *testing.T) {
	seed := newSeed(t)
	v := openDisk(t, vfs.NewMem(), 16)
	v.d.c.LimitBlocks(2 * ChunkSize)
	var hits atomic.Int64
	var readers sync.WaitGroup
	for reader := range uint64(8) {
		readers.Go(func() {
			rng := rand.New(rand.NewPCG(seed, reader))
			var l Loan
			for range 3000 {
				sector, n, version := rng.Uint64N(4)*LineSectors+rng.Uint64N(96), 1+rng.Uint64N(32), 1+rng.Uint64N(2)
				bufs := borrow(&l, v, sector, n, version)
				if bufs == nil {
					v.Retain(piece(sector, n, version))
					continue
				}
				hits.Add(1)
				runtime.Gosched()
				wantPiece(t, bufs, sector, n, version)
				l.Release()
			}
		})
	}
	readers.Wait()
	if hits.Load() < 100 {
		t.Errorf("only %d hits", hits.Load())
	}
}
