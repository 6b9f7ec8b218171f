package cache

import (
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/internal/testtier"
)

// overwrite writes n bytes at random multiples of align, and returns the disk's traffic for each.
func (r *poolRig) overwrite(n, size, align int64) float64 {
	before := r.written.Load() + r.readBack.Load()
	for left := n; left > 0; left -= 256 << 10 {
		var writes []*Landing
		var batch Batch
		for range 256 << 10 / size {
			off := r.rng.Int64N((int64(len(r.image))-size)/align+1) * align
			for end := off + size; off < end; {
				l, err := r.v.Reserve(r.t.Context(), off, min(size, r.e.MaxWriteBytes()))
				succeed(r.t, err)
				for _, b := range l.Buffers() {
					stamp(r.rng, b)
					off += int64(copy(r.image[off:], b))
				}
				batch, _, err = l.Submit(false, func(bool) {})
				succeed(r.t, err)
				writes = append(writes, l)
			}
		}
		batch.Start()
		synctest.Wait()
		for _, l := range writes {
			succeed(r.t, l.Commit(r.t.Context(), false))
		}
		succeed(r.t, r.v.awaitUpload(r.t.Context(), r.v.LastLSN()))
		synctest.Wait()
	}
	return float64(r.written.Load()+r.readBack.Load()-before) / float64(n)
}

func TestCopyingIsBounded(t *testing.T) {
	const cacheBytes = 32 << 20
	for i, c := range []struct {
		kib, align, percent int64
		most                float64 // bytes of the disk per byte
	}{
		{64, 64, 90, 2.5}, {256, 256, 90, 2.6}, {64, 4, 90, 2.5}, {256, 4, 90, 2.5},
		{64, 64, 50, 2.5}, {64, 64, 75, 2.5}, {64, 64, 95, 3}, {16, 16, 90, 2.5},
		{8, 8, 65, 3.7}, {8, 8, 75, 3.7}, {8, 8, 90, 2.5}, {4, 4, 90, 2.5}, {4, 4, 95, 2.5}, {64, 64, 150, 3}, {4, 4, 150, 3},
	} {
		t.Run(fmt.Sprintf("%dKiB/align=%d/fill=%d", c.kib, c.align, c.percent), func(t *testing.T) {
			if testtier.SlowUnderRace(t); i > 0 {
				testtier.System.Only(t)
			}
			size := cacheBytes * c.percent / 100 &^ (256<<10 - 1)
			withPool(t, size, func(o *Options) { o.ReadCacheBytes = cacheBytes }, func(t *testing.T, r *poolRig) {
				r.upload(0, size)
				amount := size * int64(testtier.System.Pick(3, 6)) / 2
				first := r.overwrite(amount, c.kib<<10, c.align<<10)
				steady := r.overwrite(amount, c.kib<<10, c.align<<10)
				if t.Logf("the disk moved %.2f bytes per byte at first, and then %.2f", first, steady); steady > c.most {
					t.Errorf("want at most %.1f", c.most)
				}
				if r.read(0, size); c.percent < 100 && r.bucket.gets.Load() > 0 {
					t.Errorf("%d GETs for data that fits", r.bucket.gets.Load())
				}
				r.wantWithin("at the end", cacheBytes)
			})
		})
	}
}

// A sparse volume would take four times its size in lines, so it can only be compacted.
func TestSparseDataThatFitsStaysLocal(t *testing.T) {
	testtier.System.Only(t)
	const cacheBytes, data = 32 << 20, 29 << 20
	withPool(t, 4*data, func(o *Options) { o.ReadCacheBytes = cacheBytes }, func(t *testing.T, r *poolRig) {
		r.overwrite(6*data, 16<<10, 64<<10)
		r.wantCopied("sparse data", 0)
		r.wantLocal("sparse data")
	})
}

// Power cuts and damage meet data on its way to lines, and writes that update lines in place.
func TestReclaimingUnderFaults(t *testing.T) {
	testtier.SlowUnderRace(t)
	const size = 14 << 20
	first, last := testtier.Seeds(t, 1, testtier.System.Pick(1, 6), 100)
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withPool(t, size, nil, func(t *testing.T, r *poolRig) {
				r.rng = rand.New(rand.NewPCG(seed, 7))
				r.upload(0, size)
				for range 3 {
					r.overwrite(size/2, 8<<10<<r.rng.IntN(4), 512<<r.rng.IntN(8))
					if r.lineBytes.Load() == 0 {
						t.Error("nothing has moved to lines")
					}
					for range 32 {
						r.write(r.rng.Int64N(size/4096-16)*4096, 64<<10)
					}
					r.w = r.w.crash(r.rng)
					r.mistreat()
					r.restart(r.w)
					r.read(0, size)
				}
			})
		})
	}
}

// releasing lets the journal reuse its segments.
type releasing struct {
	alone
	mu sync.Mutex // orders records and standings: Release runs in the background
}

func (a *releasing) Append(e Entry) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.alone.Append(e)
}

func (a *releasing) Release(lsn LSN) LSN {
	a.mu.Lock()
	defer a.mu.Unlock()
	_ = a.r.Stand(Standing{Incarnation: [16]byte{1}, Promised: a.epoch, Base: lsn, End: a.lsn}, uint64(a.lsn)) // the journal would fill up
	return lsn
}

func TestReplicaWarmsPooledDataInPlace(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPool(t, 1<<20, nil, func(t *testing.T, r *poolRig) {
		a := &releasing{alone: alone{epoch: 1}}
		v, err := r.e.Replicate(t.Context(), r.config(3, 1<<20), func(replica *Replica, _ Held) Replicator {
			a.r = replica
			return a
		})
		succeed(t, err)
		r.v = v
		a.r.Serve(1, 0)
		synctest.Wait()
		r.upload(0, 1<<20)
		a.r.Standby()
		_, err = r.v.Warm(t.Context(), []uint32{0, 1, 2, 3})
		succeed(t, err)
		r.wantCopied("by warming", 0)
		r.neighbour(24<<20).upload(0, 24<<20)
		if usage, resident := r.e.tier.Usage(), r.v.CacheStatus().ResidentBytes; resident != 256<<10 || usage.Warm != resident || usage.Hot != 0 {
			t.Errorf("after a flood, %d bytes are resident: %+v", resident, usage)
		}
	})
}
