package cache

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math/rand/v2"
	"path/filepath"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

// agedSite is an aged volume in a bucket 30 ms away, with engines on a real disk and default memory.
type agedSite struct {
	*agedBucket
	t       testing.TB
	distant objectstore.Bucket
	report  func(value float64, unit string)
	// reference gives the volume the history, the cache and the database of the reference site.
	reference bool
}

func newAgedSite(t testing.TB, size, extentBytes uint64, report func(float64, string)) *agedSite {
	store, err := objectstore.Open(t.Context(), "file://"+t.TempDir(), objectstore.Options{})
	require(t, err)
	a := newAgedBucket(t, store, size, extentBytes, 8<<20, true)
	return &agedSite{a, t, objectstore.WithLimit(wanBucket{a}, 32), report, false}
}

func (s *agedSite) engine() *Engine {
	cacheBytes := int64(256 << 20)
	if s.reference {
		cacheBytes = int64(s.extents*s.extentBytes) / refsite.CacheShare
	}
	e, err := Open(s.t.Context(), Options{
		Dir: s.t.TempDir(), Node: uuid.New(), FormatLevel: formatLevel5, JournalBytes: 512 << 20, SegmentBytes: 32 << 20, ReadCacheBytes: cacheBytes,
		Collection: CollectionOptions{Manual: true}, CommandWait: 5 * time.Minute, Logger: slog.New(slog.DiscardHandler),
	})
	require(s.t, err)
	s.t.Cleanup(func() { require(s.t, e.Close(context.Background())) })
	return e
}

// spent returns the mean wall and CPU seconds of n calls, and the bytes that each wrote to disk.
func (s *agedSite) spent(n int, do func(i int)) (wall, cpu, written float64) {
	var before, after syscall.Rusage
	runtime.GC()
	require(s.t, syscall.Getrusage(syscall.RUSAGE_SELF, &before))
	began := time.Now()
	for i := range n {
		do(i)
	}
	require(s.t, syscall.Getrusage(syscall.RUSAGE_SELF, &after))
	used := time.Duration(after.Utime.Nano() + after.Stime.Nano() - before.Utime.Nano() - before.Stime.Nano())
	return time.Since(began).Seconds() / float64(n), used.Seconds() / float64(n), float64(after.Oublock-before.Oublock) * 512 / float64(n)
}

// mapBytes returns the disk space of an engine's maps.
func mapBytes(e *Engine) (n float64) {
	for _, dir := range []string{"maps", "layers"} {
		_ = filepath.Walk(filepath.Join(e.opt.Dir, dir), func(_ string, info fs.FileInfo, err error) error {
			if err == nil { // files come and go
				n += float64(info.Sys().(*syscall.Stat_t).Blocks) * 512
			}
			return nil
		})
	}
	return n
}

// settle waits until the map is local, and no checkpoint or pruning is due.
func (v *agedVolume) settle() {
	require(v.t, v.home.FinishCheckpoint(v.t.Context()))
	for !v.home.Settled() {
		time.Sleep(5 * time.Millisecond)
	}
}

// database returns the seconds that the reference site's database takes to write and upload about 1 GiB.
func (s *agedSite) database(v *agedVolume) float64 {
	guest := refsite.Database.Guest(v.size.Load(), 1, rand.New(rand.NewPCG(1, 2)))
	wall, _, _ := s.spent(1, func(int) {
		for range 4000 {
			for _, w := range guest.Burst() {
				v.write(w.Offset, w.Length)
			}
		}
		require(s.t, v.Wait(s.t.Context(), Object))
		v.settle()
	})
	return wall
}

// measure restores the volume, and reports the cost of writes, snapshots and clones.
func (s *agedSite) measure(clones int) (v *agedVolume) {
	const writes = 600_000 // with at least one checkpoint
	t, e := s.t, s.engine()
	wall, _, _ := s.spent(1, func(int) {
		v = restoreAged(t, e, s.agedBucket, s.distant)
		v.sample(1)
	})
	s.report(wall, "s/restore")
	v.settle()
	s.report(mapBytes(e)/(1<<20), "MiB/map")

	cfg := v.Status().Config
	cfg.ID, cfg.Compress = uuid.New(), true
	empty, err := e.Create(t.Context(), cfg)
	require(t, err)
	v.SetCompression(true) // so that the bucket adds little to the disk's writes
	if s.reference {
		require(t, errors.Join(v.SetHistory(t.Context(), refsite.History), empty.SetHistory(t.Context(), refsite.History)))
	}
	fresh, freshCPU, _ := s.spent(1, func(int) { v := v.as(empty); v.scatter(writes); v.settle() })
	if s.reference {
		s.report(s.database(v.as(empty))/s.database(v), "of-new-database-rate")
	}
	require(t, e.Forget(t.Context(), cfg.ID, nil, false))
	wall, cpu, written := s.spent(1, func(int) { v.scatter(writes); v.settle() })
	s.report(fresh/wall, "of-new-write-rate")
	s.report(freshCPU/writes*1e6, "cpu-µs/new-write")
	s.report(cpu/writes*1e6, "cpu-µs/write")
	s.report(written/writes/1024, "disk-KiB/write")

	v.snapshot("idle")
	v.scatter(20_000)
	v.settle()
	wall, _, _ = s.spent(1, func(int) { v.snapshot("busy") })
	s.report(wall, "s/snapshot-of-20000-writes")
	v.settle()
	wall, cpu, _ = s.spent(20, func(i int) {
		v.writeBlock(v.anyBlock())
		v.snapshot(fmt.Sprint("s", i))
	})
	s.report(wall, "s/snapshot")
	s.report(cpu*1e3, "cpu-ms/snapshot")

	v.settle()
	read, stored := s.partsRead.Load(), mapBytes(e)
	wall, _, _ = s.spent(clones, func(int) {
		off := v.anyBlock()
		clone := &agedVolume{v.clone("s19"), t, v.rng, v.versions}
		require(t, clone.readBlock(off))
		clone.versions = map[int64]uint64{}
		clone.writeBlock(off)
		require(t, clone.readBlock(off))
	})
	s.report(wall, "s/clone")
	s.report(float64(s.partsRead.Load()-read)/float64(clones)/1024, "fetched-KiB/clone")
	s.report((mapBytes(e)-stored)/float64(clones)/1024, "disk-KiB/clone")

	_, cpu, _ = s.spent(1, func(int) {
		_, err := v.home.Census(t.Context())
		require(t, err)
	})
	s.report(cpu*1e3, "cpu-ms/census")
	_, cpu, _ = s.spent(100_000, func(int) {
		if _, err := v.home.Lookup(uint64(v.anyBlock())/sectorBytes, blockBytes/sectorBytes, nil); err != nil {
			t.Fatal(err)
		}
	})
	s.report(cpu*1e6, "cpu-µs/lookup")
	return v
}

// BenchmarkAgedVolume measures volumes whose 4 KiB blocks were all written in scattered order. Run it
// with -benchtime 1x, and TMPDIR on a disk.
func BenchmarkAgedVolume(b *testing.B) {
	for _, gib := range []uint64{5, 50} {
		b.Run(fmt.Sprint(gib, "GiB"), func(b *testing.B) {
			for range b.N {
				s := newAgedSite(b, gib<<30, blockBytes, b.ReportMetric)
				s.reference = true
				s.measure(10)
			}
		})
	}
}

// BenchmarkDefragmented defragments an aged volume, and counts the GETs of a cold sequential read on
// another node. Run it like BenchmarkAgedVolume, with -timeout 0.
func BenchmarkDefragmented(b *testing.B) {
	const readBytes = 1 << 30
	for _, gib := range []uint64{5, 50} {
		b.Run(fmt.Sprint(gib, "GiB"), func(b *testing.B) {
			for range b.N {
				s := newAgedSite(b, gib<<30, blockBytes, b.ReportMetric)
				v := restoreAged(b, s.engine(), s.agedBucket, s.distant)
				v.SetCompression(true)
				_, err := v.Collect(b.Context(), CollectOptions{Defragment: DefragmentAll})
				require(b, err)
				require(b, v.e.Close(b.Context()))
				v = restoreAged(b, s.engine(), s.agedBucket, s.distant)
				before, want := s.gets.Load(), make([]byte, 1<<20)
				for off := int64(readBytes); off < 2*readBytes; off += int64(len(want)) {
					got, err := v.Read(b.Context(), off, int64(len(want)))
					require(b, err)
					if !bytes.Equal(bytes.Join(got.Buffers(), nil), stampSectors(want, off, 0)) {
						b.Fatalf("wrong data at byte %d", off)
					}
					got.Release()
				}
				s.report(float64(s.gets.Load()-before)/(readBytes>>20), "GETs/MiB")
			}
		})
	}
}

// It needs 10 GiB in TMPDIR.
func TestAgedTerabyte(t *testing.T) {
	testtier.Soak.Only(t)
	const clones, samples, heapLimit = 100, 100, 512 << 20
	s := newAgedSite(t, 1<<40, 2*blockBytes, func(value float64, unit string) { t.Logf("campaign: aged TiB: %.2f %s", value, unit) })
	v := s.measure(clones)
	var memory runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&memory)
	if s.report(float64(memory.HeapAlloc>>20), "MiB/heap"); memory.HeapAlloc > heapLimit {
		t.Errorf("want at most %d MiB of heap", heapLimit>>20)
	}
	v.sample(samples)
	past := v.as(nil)

	replica := new(alone)
	next := replica.open(t, s.engine(), v.Status().Config)
	replica.loadReplica(v.homeLSN())
	v.discard(1<<39, 300<<20)
	v.scatter(1000)
	require(t, v.e.Close(t.Context()))
	replica.loadReplica(v.homeLSN())
	replica.succeed(t)
	v.Volume = next
	v.sample(samples)
	put := s.partsPut.Load()
	v.scatter(1000)
	v.settle()
	v.snapshot("failover")
	require(t, v.home.WriteCheckpoint(t.Context()))
	if put = s.partsPut.Load() - put; put > 64<<20 {
		t.Errorf("the new owner uploaded %d MiB of maps", put>>20)
	}
	require(t, v.e.Close(t.Context()))

	v.Volume = restoreAged(t, s.engine(), s.agedBucket, s.distant).Volume
	v.sample(samples)
	past.as(v.clone("s19")).sample(samples)
	t.Logf("campaign: aged TiB: %d extents, %d clones, a failover and a restore; all samples equal the model", s.extents, clones)
}
