package cache

import (
	"bytes"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

// isHot reads a range, checks it, and reports whether it was lent from hot blocks.
func (r *tierRig) isHot(off, n int64) bool {
	r.t.Helper()
	b, err := r.v.Read(r.t.Context(), off, n)
	succeed(r.t, err)
	defer b.Release()
	if !bytes.Equal(bytes.Join(b.Buffers(), nil), r.image[off:][:n]) {
		r.t.Fatalf("wrong data in %d bytes at %d", n, off)
	}
	for _, p := range b.Buffers() {
		if b.hot.Active() && !inRegions([][]byte{r.e.HotRegion(), r.e.zeros}, p) || !inRegions(r.e.Regions(), p) {
			r.t.Fatal("a buffer is outside the registered memory")
		}
	}
	return b.hot.Active()
}

// heat reads a range until it is lent from hot blocks. It checks the data each time.
func (r *tierRig) heat(off, n int64) {
	r.t.Helper()
	for reads := 0; !r.isHot(off, n); reads++ {
		if synctest.Wait(); reads == 20 {
			r.t.Fatalf("%d bytes at %d do not become hot", n, off)
		}
	}
}

const hotBytes = 256 << 10

// replace forgets the volume, and opens what create returns in its place.
func (r *tierRig) replace(purge bool, create func(VolumeConfig) *Volume) {
	cfg := r.v.Status().Config
	succeed(r.t, r.e.Forget(r.t.Context(), cfg.ID, cfg.Bucket, purge))
	r.v = create(cfg)
}

func (r *tierRig) restoreHere(cfg VolumeConfig) *Volume {
	v, _, err := r.e.Restore(r.t.Context(), cfg)
	succeed(r.t, err)
	return v
}

// Each change replaces hot data on a node that keeps running.
var changesOfHotData = map[string]func(*tierRig){
	"write":           func(r *tierRig) { r.write(4096, 128<<10) },
	"write of sector": func(r *tierRig) { r.write(4096+512, 512) },
	"write same": func(r *tierRig) {
		copy(r.image[8192:], bytes.Repeat(r.image[:512], 64))
		succeed(r.t, r.v.WriteSame(r.t.Context(), Range{8192, 64 * 512}, r.image[:512], false))
	},
	"discard": func(r *tierRig) {
		clear(r.image[8192 : 128<<10])
		succeed(r.t, r.v.Deallocate(r.t.Context(), []Range{{8192, 120 << 10}}, false))
	},
	"revert": func(r *tierRig) {
		old := r.snapshot("old")
		r.fill(0)
		r.heat(0, hotBytes)
		r.rollBack("old", old)
	},
	"write to a clone's origin": func(r *tierRig) {
		clone := r.cloneRig(2)
		clone.heat(0, hotBytes)
		r.fill(0)
		r.heat(0, hotBytes)
		*r = *clone
	},
	"write to a clone": func(r *tierRig) {
		clone, sibling := r.cloneRig(2), *r
		var err error
		sibling.image = slices.Clone(clone.image)
		sibling.v, err = r.v.Clone(r.t.Context(), "s", r.config(3, int64(len(r.image))))
		succeed(r.t, err)
		clone.heat(0, hotBytes)
		clone.fill(0)
		clone.heat(0, hotBytes)
		*r = sibling
	},
	"restore after another owner": func(r *tierRig) {
		r.replace(false, func(cfg VolumeConfig) *Volume {
			other := r.restored()
			other.fill(0)
			r.image = other.image
			return r.restoreHere(cfg)
		})
	},
	"restore of another history": func(r *tierRig) { // with the same identifier and LSNs
		other := newTierRig(r.t, int64(len(r.image)), r.tune)
		other.rng = r.rng
		other.fill(0)
		r.image = other.image
		r.replace(false, func(cfg VolumeConfig) *Volume {
			cfg.Bucket = other.bucket
			return r.restoreHere(cfg)
		})
	},
	"reuse of the name": func(r *tierRig) {
		r.replace(true, func(cfg VolumeConfig) *Volume {
			cfg.ID = uuid.New()
			return create(r.t, r.e, cfg)
		})
		clear(r.image)
		r.read(0, hotBytes)
		r.fill(0)
	},
}

// A host that was lent the old data keeps it, and all later reads return the new data (T14).
func TestHotDataIsNeverStale(t *testing.T) {
	for name, change := range changesOfHotData {
		for _, lent := range []bool{false, true} {
			t.Run(fmt.Sprintf("%s/lent=%v", name, lent), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					r := newTierRig(t, 1<<20, func(o *Options) { onDemand(o); o.FormatLevel = formatLevel5 })
					r.fill(0)
					r.heat(0, hotBytes)
					if lent {
						b, err := r.v.Read(t.Context(), 0, hotBytes)
						succeed(t, err)
						defer func(old []byte) {
							if !bytes.Equal(bytes.Join(b.Buffers(), nil), old) {
								t.Error("lent data has changed")
							}
							b.Release()
						}(slices.Clone(r.image[:hotBytes]))
					}
					change(r)
					for range 6 {
						r.isHot(0, hotBytes)
						r.isHot(4096, 4096)
						succeed(t, r.v.Wait(t.Context(), Object))
					}
				})
			})
		}
	}
}

// A hit reads neither the disk nor the bucket, takes no buffer, and counts as a hit.
func TestHotReadsAreNotCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var diskReads atomic.Int64
		count := func(op vfs.Op, _ string, _ int64, _ int) error {
			if op == vfs.OpRead {
				diskReads.Add(1)
			}
			return nil
		}
		r := newTierRig(t, 1<<20, func(o *Options) { o.FS = vfs.Faulty(o.FS, count) })
		r.fill(0)
		r.heat(0, 1<<20)
		reads, before := diskReads.Load(), r.v.CacheStatus()
		b, err := r.v.Read(t.Context(), 512, 1<<20-512)
		succeed(t, err)
		defer b.Release()
		if used := r.e.readArena.Usage().UsedBytes; used != 0 || reads == 0 || diskReads.Load() != reads || len(b.Buffers()) > 16 {
			t.Errorf("%d bytes in buffers, %d reads of the disk, %d pieces", used, diskReads.Load()-reads, len(b.Buffers()))
		}
		if s := r.v.CacheStatus(); s.HitBytes-before.HitBytes != 1<<20-512 || s.MissBytes != before.MissBytes {
			t.Errorf("%+v, and before %+v", s, before)
		}
	})
}

// Damage on the disk never reaches the memory.
func TestOnlyVerifiedDataBecomesHot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, func(o *Options) { o.HotMemoryBytes = 2 << 20 })
		r.fill(0)
		r.chill()
		r.read(0, 1<<20)
		time.Sleep(time.Minute)
		info, err := r.w.disk.Stat(readCacheFiles[0])
		succeed(t, err)
		for at := int64(0); at < info.Size; at += 20000 {
			succeed(t, r.w.disk.Corrupt(readCacheFiles[0], at, []byte{1}))
		}
		r.heat(0, 1<<20)
	})
}

// Data that hosts read only from memory stays on the disk while other data passes through.
func TestHitsInMemoryCountForTheDisk(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 1<<20, func(o *Options) { o.ReadCacheBytes = 16 << 20 })
		r.fill(0)
		r.heat(0, 1<<20)
		other := *r
		other.image, other.v = make([]byte, 64<<20), create(t, r.e, r.config(2, 64<<20))
		for off := int64(0); off < 64<<20; off += 2 << 20 {
			other.write(off, 2<<20)
			succeed(t, other.v.Wait(t.Context(), Object))
			for at := range int64(2 * 32) { // twice, and too little for the memory
				other.read(off+at%32<<16, 512)
			}
			if time.Sleep(2 * time.Second); !r.isHot(0, 1<<20) {
				t.Fatal("the data has left the memory")
			}
			time.Sleep(2 * time.Second)
		}
		if s := r.v.CacheStatus(); s.ResidentBytes != 1<<20 || s.MissBytes != 0 {
			t.Errorf("%+v", s)
		}
	})
}

func TestHitsInMemoryCountForTheWorkingSet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, smallGuest, func(o *Options) { o.ReadCacheBytes, o.FormatLevel = 4*smallGuest, formatLevel8 })
		r.fill(0)
		for _, read := range slices.Backward(smallBoot) { // in this order, it is no start
			r.heat(read.Offset, 4096)
		}
		time.Sleep(time.Hour)
		before := r.v.WorkingSetRevision()
		for _, read := range smallBoot {
			if !r.isHot(read.Offset, 4096) {
				t.Fatal("the data has left the memory")
			}
		}
		if time.Sleep(time.Hour); r.v.WorkingSetRevision() == before {
			t.Error("a start that was read from memory is not stored")
		}
	})
}

// Hosts that stop responding hold hot blocks up to a limit, and then their share of the buffers.
func TestDeadHostsCannotHoldTheHotBlocks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 6<<20, func(o *Options) { o.ArenaBytes = 64 << 20 })
		r.fill(0)
		var lent int64
		for host := range int64(12) {
			off := host * hotBytes
			for range 6 {
				r.read(off, hotBytes)
			}
			b, err := r.v.Read(asHost(t.Context(), fmt.Sprint("dead", host), 0), off, hotBytes)
			succeed(t, err)
			defer b.Release()
			if b.hot.Active() {
				lent += hotBytes
			}
		}
		if lent < 1<<20 || lent > 2<<20 {
			t.Errorf("dead hosts hold %d bytes of 4 MiB", lent)
		}
		for off := int64(5 << 20); off < 6<<20; off += 64 << 10 {
			r.heat(off, 64<<10)
		}
	})
}
