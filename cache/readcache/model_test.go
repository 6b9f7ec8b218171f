package readcache

import (
	"math"
	"math/rand/v2"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

// modelOnly returns a volume on a disk without files.
func modelOnly(slots uint32) *DiskVolume {
	d := &Disk{c: &Cache{o: Options{MemoryBytes: 64 << 20}}, maxSlots: slots}
	d.up.Store(true)
	return &DiskVolume{d: d, tag: 1}
}

// TestHitEstimate in package cache compares with real runs, on disks too small for sparse sampling.
func TestSampledModelsMatchWholeIndexes(t *testing.T) {
	testtier.SlowUnderRace(t)
	const slots, reads = 32 * modelSlots, 600_000
	v, zipf := modelOnly(slots), rand.NewZipf(rand.New(rand.NewPCG(1, 1)), 1.01, 500, 8*slots)
	var whole [4]model
	var hits [4]int64
	for i := range whole {
		whole[i].reset(slots<<i/2, 1)
	}
	for range reads {
		line := zipf.Uint64()
		v.sample(line*LineSectors, (line+1)*LineSectors, Fetched)
		for i := range whole {
			if whole[i].read(uint32(line), 1, 1) {
				hits[i]++
			} else {
				whole[i].store(uint32(line), 1, Fetched, false).read = 1
			}
		}
	}
	for i, got := range v.d.ModelMisses().HitRatios(hits[1]*lineBytes, (reads-hits[1])*lineBytes) {
		if want := float64(hits[i]) / reads; math.Abs(got-want) > 0.03 {
			t.Errorf("size %d: estimated %.2f, want %.2f", i, got, want)
		}
	}
}

func TestModelsFollowReadsAndWrites(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 8)
	v.ModelWrite(0, 12*LineSectors)
	v.Verify([]Piece{piece(99*LineSectors, 8, 1)})
	found(t, v, 6*LineSectors, 8, 1)
	found(t, v, 0, 8, 1)
	if got, want := v.d.ModelMisses(), (ModelMisses{8192, 4096, 0, 0}); got != want {
		t.Errorf("misses %v, want %v", got, want)
	}
}

func TestModelsLeaveOutPinnedSpace(t *testing.T) {
	v := modelOnly(100)
	v.d.pinned = 80
	v.d.EnablePacking()
	for i := range uint64(500) {
		v.sample(i%50*LineSectors, (i%50+1)*LineSectors, Fetched)
	}
	if m := v.d.ModelMisses(); m[0] != 500*lineBytes || m[1] < 300*lineBytes || m[2] != 50*lineBytes {
		t.Errorf("misses %v: 50 lines should fit only from twice the size", m)
	}
}

// BenchmarkModelRead is what the models add to a read on a disk of 16 GiB.
func BenchmarkModelRead(b *testing.B) {
	v := modelOnly(1 << 18)
	for i := uint64(0); b.Loop(); i++ {
		from := mix(i) % (1 << 23) * blockSectors
		v.sample(from, from+blockSectors, Fetched)
	}
}
