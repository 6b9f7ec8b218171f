package readcache

import (
	"math/rand/v2"
	"sync"
	"testing"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

func openPacking(t testing.TB, fs vfs.FS, slots uint32) *DiskVolume {
	v := openDisk(t, fs, slots)
	v.d.EnablePacking()
	return v
}

// readThrough reads a block. After a miss it admits the aligned group of blocks around it.
func readThrough(t testing.TB, v *DiskVolume, block, group uint64) (hits int) {
	if found(t, v, block*blockSectors, blockSectors, 1) {
		return 1
	}
	v.Lend(ctx, piece(block/group*group*blockSectors, group*blockSectors, 1), Fetched)
	v.MarkRead(ctx, block*blockSectors, blockSectors)
	v.d.Wait(ctx)
	return 0
}

// sparsePasses reads one block in each of n lines repeatedly, and returns the hits of the last pass.
func sparsePasses(t testing.TB, v *DiskVolume, first, n, passes int) (hits int) {
	for pass := range passes {
		hits = 0
		for _, i := range rand.New(rand.NewPCG(1, uint64(pass))).Perm(n) {
			hits += readThrough(t, v, uint64((first+i)*packCells+i%packCells), 2)
		}
	}
	return hits
}

func TestScatteredHotBlocksAreKept(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, slots := range []uint32{40, 200} {
		mem, n := vfs.NewMem(), int(slots)*packCells/4
		v := openPacking(t, mem, slots)
		want := func(when string, hits int) {
			t.Helper()
			if hits < n*95/100 {
				t.Errorf("%d slots, %s: %d hits in %d reads", slots, when, hits, n)
			}
		}
		want("fourth pass", sparsePasses(t, v, 0, n, 4))
		writeLines(v, 1<<20, uint64(3*slots), Fetched)
		v.d.c.Close()
		v = openPacking(t, mem.CrashClone(rand.New(rand.NewPCG(1, 1)), vfs.CrashOptions{}), slots)
		want("after a scan and a restart", sparsePasses(t, v, 0, n, 1))
		whole, next := v.HotLines(0)
		packed, _ := v.HotLines(next)
		want("listed as hot", len(whole)+len(packed))
		for set := 1; set < 6; set++ {
			want("another hot set", sparsePasses(t, v, set*n, n, 5))
		}
		if v.Drop(); v.ResidentBytes() != 0 || v.d.Usage().Used != 0 {
			t.Errorf("after Drop: %d bytes resident, %+v", v.ResidentBytes(), v.d.Usage())
		}
	}
}

func TestPacksFollowTheHotSetAtTheirMemoryLimit(t *testing.T) {
	v := openPacking(t, vfs.NewMem(), 40)
	v.d.index.packed.limit = 12
	for set := range 3 {
		if hits := sparsePasses(t, v, set*1000, 120, 6); hits < 110 || v.packed.Load() > 12*packCells {
			t.Errorf("set %d: %d hits, %d packed blocks", set, hits, v.packed.Load())
		}
	}
}

func TestNothingIsPackedUntilEnabled(t *testing.T) {
	mem := vfs.NewMem()
	sparsePasses(t, openDisk(t, mem, 20), 0, 80, 4)
	if _, err := mem.Stat(diskPath + packsSuffix); err == nil {
		t.Error("the packs file exists")
	}
}

func TestPackingCostsDenseWorkloadsNoHits(t *testing.T) {
	testtier.SlowUnderRace(t)
	const slots, reads = 40, 4000
	for name, next := range map[string]func(r *rand.Rand, i uint64) uint64{
		"uniform": func(r *rand.Rand, _ uint64) uint64 { return r.Uint64N(2 * slots * packCells) },
		"hot lines": func(r *rand.Rand, _ uint64) uint64 {
			return rand.NewZipf(r, 1.1, 1, 8*slots).Uint64()*packCells + r.Uint64N(packCells)
		},
		"drifting": func(r *rand.Rand, i uint64) uint64 { return i/2 + r.Uint64N(slots*packCells*3/4) },
		"loop":     func(_ *rand.Rand, i uint64) uint64 { return i % (2 * slots * packCells) },
	} {
		var hits [2]int
		for side, v := range []*DiskVolume{openDisk(t, vfs.NewMem(), slots), openPacking(t, vfs.NewMem(), slots)} {
			r := rand.New(rand.NewPCG(1, 2))
			for i := range uint64(reads) {
				hits[side] += readThrough(t, v, next(r, i), packCells)
			}
		}
		t.Log(name, hits)
		if hits[1] < hits[0]-reads/100 {
			t.Errorf("%s: %d hits with packs, %d without", name, hits[1], hits[0])
		}
	}
}

func TestPackedBlocksAreUpdated(t *testing.T) {
	v := openPacking(t, vfs.NewMem(), 8)
	for range 2 {
		v.Write(ctx, piece(0, LineSectors, 1), Prefetched)
		v.d.Wait(ctx)
		found(t, v, 8, 32, 1)
		for line := uint64(1); v.HasLine(0); line++ {
			writeLines(v, line, 1, Prefetched)
		}
	}
	if !v.Contains(8, 32) || !found(t, v, 9, 30, 1) || found(t, v, 7, 8, 1) {
		t.Fatal("blocks 1 to 4 should be packed, and no others")
	}
	v.Write(ctx, piece(39, 1, 2), Written)
	if v.d.Wait(ctx); v.HasLine(0) || !found(t, v, 39, 1, 2) || found(t, v, 32, 8, 1) {
		t.Error("a sector was not overwritten in its cell")
	}
	v.Write(ctx, piece(0, 16, 1), Fetched)
	if v.d.Wait(ctx); !found(t, v, 0, 39, 1) || v.packed.Load() != 3 {
		t.Error("cannot read across a slot and cells")
	}
	if v.Outdate(16, 8); v.Contains(16, 8) || !v.Contains(24, 8) {
		t.Error("Outdate did not free exactly one cell")
	}
	if v.Pin(lineBytes); v.Contains(24, 8) {
		t.Error("a pinned volume relies on a pack")
	}
}

func TestPacksUnderConcurrentUseAndPowerCuts(t *testing.T) {
	mem := vfs.NewMem()
	for round := range uint64(4) {
		v := openPacking(t, mem, 12)
		var users sync.WaitGroup
		for user := range uint64(4) {
			users.Go(func() {
				r := rand.New(rand.NewPCG(round, user))
				for range 500 {
					switch block := r.Uint64N(60)*packCells + r.Uint64N(2); r.IntN(12) {
					case 0:
						v.Write(ctx, piece(block*blockSectors+r.Uint64N(4), 1+r.Uint64N(8), 2), Written)
					case 1:
						v.Outdate(block*blockSectors, blockSectors)
					default:
						readThrough(t, v, block, 1) // checks the data
					}
				}
			})
		}
		users.Wait()
		v.d.Wait(ctx)
		mem = mem.CrashClone(rand.New(rand.NewPCG(round, 0)), vfs.CrashOptions{})
		packed := v.packed.Load()
		if v.Drop(); packed == 0 || v.HotBytes() != 0 || v.d.Usage().Used != 0 {
			t.Errorf("%d blocks were packed; after Drop: %+v", packed, v.d.Usage())
		}
	}
}

// Whatever the packs file says, the disk returns no wrong data and loses no slots.
func FuzzPacksFile(f *testing.F) {
	f.Add([]byte{1})
	f.Add(append(make([]byte, 12), 0xff))
	f.Add(append(make([]byte, packSlotOffset), 3, 0, 0, 0, 0x55))
	f.Fuzz(func(t *testing.T, flips []byte) {
		mem := vfs.NewMem()
		v := openPacking(t, mem, 8)
		sparsePasses(t, v, 0, 40, 3)
		v.d.c.Close()
		packs, err := vfs.ReadFile(mem, diskPath+packsSuffix, pageBytes)
		if err != nil {
			t.Fatal(err)
		}
		for i, b := range flips {
			packs[i%len(packs)] ^= b
		}
		le.PutUint64(packs[packSumOffset:], xxh3.Hash(packs[:packSumOffset]))
		if err := vfs.WriteFile(mem, diskPath+packsSuffix, packs, 0o600); err != nil {
			t.Fatal(err)
		}
		v = openPacking(t, mem, 8)
		sparsePasses(t, v, 0, 40, 3)
		for _, v := range v.d.index.volumes {
			if v != nil {
				v.Drop()
			}
		}
		if used := v.d.Usage().Used; used != 0 {
			t.Errorf("%d bytes are used by no volume", used)
		}
	})
}
