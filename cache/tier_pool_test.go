package cache

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

const poolCacheBytes = 16 << 20

// poolRig is a keepRig at format level 6, with a journal of 4 MiB and a read cache of 16 MiB.
type poolRig struct {
	*keepRig
	written, readBack atomic.Int64                                       // bytes, of all files
	fault             atomic.Pointer[func(op vfs.Op, name string) error] // for the pool's files
}

func withPool(t *testing.T, size int64, tune func(*Options), test func(*testing.T, *poolRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &poolRig{}
		r.keepRig = newKeepRig(t, size, func(o *Options) {
			o.FormatLevel, o.JournalBytes, o.ReadCacheBytes, o.FS = formatLevel6, 4<<20, poolCacheBytes, vfs.Faulty(o.FS, r.hook)
			if tune != nil {
				tune(o)
			}
		})
		test(t, r)
	})
}

func (r *poolRig) hook(op vfs.Op, name string, _ int64, n int) error {
	switch op {
	case vfs.OpRead:
		r.readBack.Add(int64(n))
	case vfs.OpWrite, vfs.OpWritev:
		r.written.Add(int64(n))
	}
	if f := r.fault.Load(); f != nil && strings.Contains(name, journal.PoolPrefix) {
		return (*f)(op, name)
	}
	return nil
}

func (r *poolRig) setFault(f func(op vfs.Op, name string) error) { r.fault.Store(&f) }

// files returns the paths of the pool's files.
func (r *poolRig) files() (paths []string) {
	infos, err := r.w.disk.ReadDir("/cache/journal")
	succeed(r.t, err)
	for _, info := range infos {
		if strings.HasPrefix(info.Name, journal.PoolPrefix) {
			paths = append(paths, "/cache/journal/"+info.Name)
		}
	}
	return paths
}

// wantWithin checks the size of the pool's files and the lines together.
func (r *poolRig) wantWithin(when string, limit int64) {
	r.t.Helper()
	synctest.Wait()
	lines, _ := r.w.disk.Stat(readCacheFiles[0]) // it may be missing
	if files := int64(len(r.files())) << 20; files+lines.Size > limit {
		r.t.Errorf("%s: the pool has %d bytes, and the lines %d", when, files, lines.Size)
	}
}

// scatter overwrites about n bytes, in writes of the given size at any sector.
func (r *keepRig) scatter(n, size int64) {
	for ; n > 0; n -= 256 << 10 {
		for range 256 << 10 / size {
			r.write(r.rng.Int64N((int64(len(r.image))-size)/512)*512, size)
		}
		succeed(r.t, r.v.awaitUpload(r.t.Context(), r.v.LastLSN()))
		synctest.Wait()
	}
}

func (r *poolRig) neighbour(size int64) *keepRig {
	n := &keepRig{tierRig: new(*r.tierRig)}
	n.v, n.image = create(r.t, r.e, r.config(2, size)), make([]byte, size)
	return n
}

func TestPoolStoresSequentialDataOnce(t *testing.T) {
	testtier.SlowUnderRace(t)
	const size = 12 << 20
	withPool(t, size, nil, func(t *testing.T, r *poolRig) {
		r.upload(0, size)
		r.written.Store(0)
		r.readBack.Store(0)
		r.upload(0, size)
		if written, read := r.written.Load(), r.readBack.Load(); written > size*5/4 || read > size/4 {
			t.Errorf("the disk wrote %d bytes and read %d for %d", written, read, size)
		}
		r.wantCopied("after six laps", 0)
		r.wantLocal("after six laps")
		r.wantWithin("after six laps", poolCacheBytes)
		r.journalReads.Store(0)
		if r.read(1<<20, 4096); r.journalReads.Load() != 1 {
			t.Errorf("a hit took %d reads", r.journalReads.Load())
		}
	})
}

func TestPoolKeepsDataThatFits(t *testing.T) {
	const size = 10 << 20
	for name, event := range map[string]func(*poolRig){
		"overwrites": func(r *poolRig) {
			r.scatter(2*size, 32<<10)
			r.wantCopied("by compaction", 0)
		},
		"restart":   func(r *poolRig) { r.restart(r.w) },
		"power cut": func(r *poolRig) { time.Sleep(time.Minute); r.restart(r.w.crash(r.rng)) },
		"drains after a restart": func(r *poolRig) {
			r.setFault(func(op vfs.Op, _ string) error { // the spares are late
				if op == vfs.OpSync {
					time.Sleep(2 * time.Second)
				}
				return nil
			})
			for range 3 {
				r.restart(r.w)
				r.write(0, 4096)
				succeed(r.t, r.e.Drain(r.t.Context()))
			}
		},
		"pin": func(r *poolRig) {
			succeed(r.t, r.v.SetPinned(true))
			r.neighbour(20<<20).upload(0, 20<<20)
		},
		"overwrites of lines": func(r *poolRig) {
			succeed(r.t, r.v.SetPinned(true))
			synctest.Wait()
			succeed(r.t, r.v.SetPinned(false))
			r.scatter(2*size, 16<<10)
		},
		"no new files": func(r *poolRig) {
			r.setFault(func(op vfs.Op, _ string) error { return map[vfs.Op]error{vfs.OpCreate: syscall.ENOSPC}[op] })
			r.scatter(size/2, 32<<10)
		},
		"burst in an outage": func(r *poolRig) {
			n := r.neighbour(1 << 20)
			r.refuse("put")
			n.write(0, 1<<20)
			n.write(0, 1<<20)
		},
	} {
		t.Run(name, func(t *testing.T) {
			testtier.SlowUnderRace(t)
			withPool(t, size, nil, func(t *testing.T, r *poolRig) {
				r.upload(0, size)
				r.scatter(size/2, 32<<10)
				event(r)
				if time.Sleep(time.Minute); r.bucket.gets.Load() != 0 {
					t.Errorf("%d GETs", r.bucket.gets.Load())
				}
				r.wantLocal("at the end")
				r.wantWithin("at the end", poolCacheBytes)
			})
		})
	}
}

func TestFullPoolMovesOnlyHotData(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPool(t, 1<<20, nil, func(t *testing.T, r *poolRig) {
		r.upload(0, 1<<20)
		r.read(0, 1<<20)
		r.read(0, 1<<20)
		n := r.neighbour(32 << 20)
		n.upload(0, 32<<20)
		r.wantCopied("after a flood", 1<<20)
		r.wantLocal("after a flood")
		if n.read(22<<20, 10<<20); r.bucket.gets.Load() != 0 {
			t.Errorf("%d GETs for the newest data", r.bucket.gets.Load())
		}
		r.wantWithin("after a flood", poolCacheBytes)
	})
}

func TestPoolTakesSpaceFromColdLines(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPool(t, 24<<20, func(o *Options) { o.FormatLevel = formatLevel5 }, func(t *testing.T, r *poolRig) {
		if r.upload(0, 24<<20); len(r.files()) > 0 {
			t.Errorf("level 5 has the files %v", r.files())
		}
		succeed(t, r.e.RaiseFormatLevel(formatLevel6))
		n := r.neighbour(24 << 20)
		n.upload(0, 12<<20)
		r.lineBytes.Store(0)
		n.upload(12<<20, 12<<20)
		r.wantCopied("at level 6", 0)
		r.wantWithin("at level 6", poolCacheBytes)
	})
}

// Discarding every second sector makes more extents than the smallest index has room for.
func TestFragmentedDataMovesToLines(t *testing.T) {
	testtier.SlowUnderRace(t)
	const size = 50 << 20
	withPool(t, size, func(o *Options) { o.ReadCacheBytes, o.MapMemoryBytes = 64<<20, 16<<20 }, func(t *testing.T, r *poolRig) {
		r.upload(0, size)
		var ranges []Range
		for off := int64(0); off < size; off += 1024 {
			ranges = append(ranges, Range{off, 512})
			clear(r.image[off:][:512])
		}
		succeed(t, r.v.Deallocate(t.Context(), ranges, false))
		r.upload(0, 1<<20)
		if copied := r.lineBytes.Load(); r.e.tier.Pool().OverMemory() || copied == 0 || copied > size/4 {
			t.Errorf("the index is too large, or %d bytes were copied", copied)
		}
		r.wantLocal("at the end")
	})
}

func TestSeparateJournalDiskHasNoPoolFiles(t *testing.T) {
	withPool(t, 6<<20, func(o *Options) { o.ReadCacheDir = "/other" }, func(t *testing.T, r *poolRig) {
		r.upload(0, 6<<20)
		r.wantLocal("after a lap")
		r.wantWithin("after a lap", 0)
	})
}

func TestPoolLeavesAFullDisk(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPool(t, 10<<20, nil, func(t *testing.T, r *poolRig) {
		r.upload(0, 10<<20)
		r.w.disk.SetCapacity(600 << 20)
		time.Sleep(10 * time.Second)
		r.wantWithin("on a full disk", 0)
		r.upload(0, 5<<20)
		r.read(0, 10<<20)
	})
}

func TestOnlyHeavyWritersWaitForASpare(t *testing.T) {
	withPool(t, 10<<20, nil, func(t *testing.T, r *poolRig) {
		n := r.neighbour(1 << 20)
		// A writer is heavy by its dirty data, so uploads must not keep up with each write.
		r.bucket.putDelay.Store(int64(time.Microsecond))
		r.setFault(func(op vfs.Op, _ string) error {
			if op == vfs.OpSync {
				time.Sleep(400 * time.Millisecond)
			}
			return nil
		})
		var heavy sync.WaitGroup
		heavy.Go(func() { r.upload(0, 10<<20) })
		for range 20 {
			time.Sleep(130 * time.Millisecond)
			began := time.Now()
			if put(t, n.v, 0, 4096, 1); time.Since(began) > 0 {
				t.Errorf("a small write took %s", time.Since(began))
			}
		}
		heavy.Wait()
		r.wantLocal("after the burst")
		time.Sleep(time.Minute)
	})
}

// Readers race with exchanges, compaction and moves, between power cuts and an operator's mistakes.
func TestPoolUnderFaults(t *testing.T) {
	const size, idle = 8 << 20, 1 << 20
	first, last := testtier.Seeds(t, 1, testtier.System.Pick(1, 4), 200)
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			rng := rand.New(rand.NewPCG(uint64(seed), 6))
			withPool(t, size, func(o *Options) { o.ReadCacheBytes = (5 + rng.Int64N(10)) << 20 }, func(t *testing.T, r *poolRig) {
				r.rng = rng
				r.upload(0, size)
				for range 4 {
					var readers sync.WaitGroup
					for range 40 + rng.IntN(160) {
						n, at := (1+rng.Int64N(128))*512, rng.Int64N(idle/1024)*512
						readers.Go(func() { r.read(at, n) })
						r.write(idle+rng.Int64N((size-idle-n)/512)*512, n)
					}
					readers.Wait()
					succeed(t, r.v.Wait(t.Context(), Local))
					time.Sleep(time.Duration(rng.IntN(2)) * time.Minute)
					r.w = r.w.crash(rng)
					r.mistreat()
					r.restart(r.w)
					r.mistreat()
					r.read(0, size)
				}
				time.Sleep(time.Minute)
				r.wantWithin("at the end", r.e.opt.ReadCacheBytes)
			})
		})
	}
}

// mistreat deletes, truncates or corrupts some of the pool's files.
func (r *poolRig) mistreat() {
	synctest.Wait()
	for _, path := range r.files() {
		switch r.rng.IntN(16) {
		case 0:
			succeed(r.t, r.w.disk.Remove(path))
		case 1:
			f, err := r.w.disk.OpenFile(path, os.O_RDWR|os.O_TRUNC, 0)
			succeed(r.t, err)
			succeed(r.t, f.Close())
		case 2:
			_ = r.w.disk.Corrupt(path, r.rng.Int64N(1<<20), []byte{1}) // it may be shorter
		}
	}
}
