package cache

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
)

// keepRig is a tierRig at format level 5, with a journal of 8 MiB, that counts disk operations.
type keepRig struct {
	*tierRig
	lineBytes, indexWrites, journalReads atomic.Int64
	hung                                 atomic.Bool // writes of the read cache's files wait
	slow                                 atomic.Bool // they take 100 ms
}

func newKeepRig(t *testing.T, size int64, tune ...func(*Options)) *keepRig {
	r := &keepRig{}
	r.tierRig = newTierRig(t, size, func(o *Options) {
		onDemand(o)
		o.FormatLevel, o.FS = formatLevel5, vfs.Faulty(o.FS, r.count)
		for _, f := range tune {
			f(o)
		}
	})
	synctest.Wait() // for the journal's segments
	return r
}

func (r *keepRig) count(op vfs.Op, name string, _ int64, n int) error {
	switch {
	case op == vfs.OpRead && strings.Contains(name, "journal"):
		r.journalReads.Add(1)
	case (op == vfs.OpWrite || op == vfs.OpWritev) && strings.Contains(name, "readcache"):
		for r.hung.Load() {
			time.Sleep(time.Second)
		}
		if r.slow.Load() {
			time.Sleep(100 * time.Millisecond)
		}
		if strings.HasSuffix(name, "readcache") {
			r.lineBytes.Add(int64(n))
		} else if !strings.HasSuffix(name, ".tables") {
			r.indexWrites.Add(1)
		}
	}
	return nil
}

// upload writes a range, and lets all background work end after each 512 KiB.
func (r *keepRig) upload(off, n int64) {
	for end := off + n; off < end; off += 512 << 10 {
		r.write(off, min(end-off, 512<<10))
		succeed(r.t, r.v.awaitUpload(r.t.Context(), r.v.LastLSN()))
		synctest.Wait()
	}
}

// lap overwrites the first 512 KiB until the journal has reused every segment.
func (r *keepRig) lap() {
	for range 18 {
		r.upload(0, 512<<10)
	}
}

// lapBeside is lap on another volume.
func (r *keepRig) lapBeside() {
	neighbour := &keepRig{tierRig: new(*r.tierRig)}
	neighbour.v, neighbour.image = create(r.t, r.e, r.config(2, 1<<20)), make([]byte, 1<<20)
	neighbour.lap()
}

// wantCopied checks how much data has entered lines since the last call.
func (r *keepRig) wantCopied(when string, n int64) {
	r.t.Helper()
	synctest.Wait()
	if got := r.lineBytes.Swap(0) / 65 * 64; got != n { // without the seals
		r.t.Errorf("%s: %d bytes were copied, want %d", when, got, n)
	}
}

func TestWrittenDataIsStoredOnce(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 2<<20)
		for _, block := range r.rng.Perm(512) {
			r.write(int64(block)*4096, 4096)
		}
		succeed(t, r.v.Wait(t.Context(), Object))
		r.wantCopied("after the upload", 0)
		if n, s := r.indexWrites.Load(), r.v.CacheStatus(); uint64(n) > r.v.home.At().Position.Seq || s.ResidentBytes != 2<<20 {
			t.Errorf("%d writes of indexes, want at most one for each object: %+v", n, s)
		}
		r.lap()
		r.wantCopied("after a lap", 3<<19) // only what was not overwritten
		r.lap()
		r.wantCopied("after another lap", 0)
		r.wantLocal("after two laps")
		r.wantCopied("after a read", 0)
		if n, s := r.bucket.gets.Load(), r.v.CacheStatus(); n != 0 || s.ResidentBytes != 2<<20 {
			t.Errorf("%d GETs: %+v", n, s)
		}
	})
}

func TestDataInTheJournalStaysLocal(t *testing.T) {
	testtier.SlowUnderRace(t)
	for name, event := range map[string]func(*keepRig){
		"restart": func(r *keepRig) { r.restart(r.w) },
		"kill": func(r *keepRig) {
			killed := r.w.crash(r.rng)
			killed.disk = r.w.disk
			r.restart(killed)
		},
		"power cut": func(r *keepRig) {
			time.Sleep(time.Minute)
			r.restart(r.w.crash(r.rng))
		},
		"restart and lap": func(r *keepRig) {
			r.restart(r.w)
			r.lap()
		},
		"clone": func(r *keepRig) {
			_, err := r.v.CreateSnapshot(r.t.Context(), "s", SnapshotOptions{})
			succeed(r.t, err)
			r.v, err = r.v.Clone(r.t.Context(), "s", r.config(3, 2<<20))
			succeed(r.t, err)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newKeepRig(t, 2<<20, func(o *Options) { o.ReadCacheDir, o.MasterKeys = "/other", testRing() })
				r.lap()
				r.fill(12)
				r.wantCopied("before", 0)
				event(r)
				r.wantLocal("after")
			})
		})
	}
}

func TestCompactionReadsTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20)
		r.noise = rand.NewChaCha8([32]byte{})
		r.fill(0)
		r.churn(1)
		if report := r.collect(CollectOptions{}); report.RelocatedBytes == 0 || r.bucket.gets.Load() != 0 {
			t.Errorf("%d GETs: %+v", r.bucket.gets.Load(), report)
		}
		r.wantCopied("after compaction", 0)
		r.wantLocal("after compaction")
		r.restored()
	})
}

func TestRelocationDownloadsNoOverwrittenData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20)
		r.upload(0, 128<<10)
		list, err := r.v.tier.LookupClean(0, 256)
		succeed(t, err)
		r.upload(0, 64<<10)
		_, pieces, err := r.v.tier.PeekMapped(t.Context(), list, make([]byte, 128<<10), true, nil)
		succeed(t, err)
		if gets := r.bucket.gets.Load(); gets != 0 || pieces[0].Found || !pieces[1].Found {
			t.Errorf("%d GETs; found the old data: %t, and the live data: %t", gets, pieces[0].Found, pieces[1].Found)
		}
	})
}

func TestReadsPayForCopiesToHotLines(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20)
		r.upload(0, 1<<20)
		r.wantLocal("first read")
		r.wantLocal("second read")
		r.wantCopied("reads", 0)
		r.lapBeside()
		r.wantCopied("a lap", 1<<20)
		r.upload(0, 1<<20)
		r.wantCopied("hot lines", 1<<20)
		r.upload(0, 1<<20)
		r.wantCopied("without further reads", 0)
		r.wantLocal("at the end")
	})
}

func TestReadsFromTheJournalCountAfterTheMove(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20)
		wantHot := func(when string, want ...uint32) {
			t.Helper()
			if got, next := r.v.HotLines(0); !slices.Equal(got, want) || next != 0 || r.v.HotBytes() != int64(len(want))<<16 {
				t.Errorf("%s: hot lines %v of %d bytes, want %v", when, got, r.v.HotBytes(), want)
			}
		}
		r.upload(0, 1<<20)
		r.read(1<<16, 4096)
		r.read(1<<16, 4096)
		r.read(2<<16+4096, 8192)
		r.read(3<<16, 4096)
		r.wantCopied("after reads", 0)
		wantHot("in the journal", 1)
		r.lapBeside()
		r.wantCopied("after a lap", 1<<20)
		wantHot("on the disk", 1)
		r.read(2<<16+8192, 4096)
		r.read(3<<16+4096, 4096) // another block of the line
		wantHot("after a second read", 1, 2)
	})
}

// inlineCommand is the context of a command that runs on its connection's goroutine.
type inlineCommand struct {
	context.Context
	waits atomic.Int32
}

func (c *inlineCommand) Done() <-chan struct{} {
	c.waits.Add(1)
	return c.Context.Done()
}

func TestHitOnTheDeviceAnnouncesItsWait(t *testing.T) {
	for state, file := range map[string]string{"dirty": "journal", "uploaded": "journal", "moved": "readcache"} {
		synctest.Test(t, func(t *testing.T) {
			command := &inlineCommand{Context: t.Context()}
			var evicted atomic.Bool // from the page cache, so the next read that may not block fails
			r := newKeepRig(t, 1<<20, func(o *Options) {
				o.FS = vfs.Faulty(o.FS, func(op vfs.Op, name string, _ int64, _ int) error {
					if op == vfs.OpRead && strings.Contains(name, file) && evicted.Swap(false) {
						return vfs.ErrWouldBlock
					}
					return nil
				})
			})
			r.upload(0, 1<<20)
			switch state {
			case "dirty":
				r.refuse("put")
				r.write(0, 4096)
				succeed(t, r.v.Wait(t.Context(), Local))
			case "moved":
				r.lapBeside()
			}
			r.e.journal.DropKept()
			for _, onDevice := range []bool{false, true} {
				evicted.Store(onDevice)
				b, err := r.v.Read(command, 0, 4096)
				succeed(t, err)
				if waits := command.waits.Load(); (waits > 0) != onDevice || evicted.Load() || !bytes.Equal(b.Buffers()[0], r.image[:4096]) {
					t.Errorf("%s, on the device %t: %d waits announced", state, onDevice, waits)
				}
				b.Release()
			}
			if n := r.bucket.gets.Load(); n != 0 {
				t.Errorf("%s: %d GETs", state, n)
			}
		})
	}
}

func TestPinnedDataLeavesTheJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20)
		r.upload(0, 1<<20)
		succeed(t, r.v.SetPinned(true))
		r.wantCopied("after pinning", 1<<20)
		r.upload(0, 1<<20)
		r.wantCopied("after an upload", 1<<20)
		if n := r.bucket.gets.Load(); n != 0 {
			t.Errorf("%d GETs", n)
		}
	})
}

func TestNothingStaysInTheJournalBelowLevel5(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20, func(o *Options) { o.FormatLevel = formatLevel4 })
		r.upload(0, 1<<20)
		r.wantCopied("at level 4", 1<<20)
		for _, name := range recentFiles {
			if _, err := r.w.disk.Stat(name); err == nil {
				t.Errorf("%s exists", name)
			}
		}
		succeed(t, r.e.RaiseFormatLevel(formatLevel5))
		r.upload(512, 100<<10)
		r.wantCopied("at level 5", 0)
		r.wantLocal("at level 5")
	})
}

func TestWritersDoNotWaitForMoves(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 3<<20)
		r.hung.Store(true)
		began := time.Now()
		r.upload(0, 3<<20)
		r.lap()
		if took := time.Since(began); took >= time.Second {
			t.Errorf("the writes took %s", took)
		}
		r.hung.Store(false)
		time.Sleep(time.Minute)
		if r.bucket.gets.Load() == 0 {
			t.Error("the data that the journal has overwritten was not fetched")
		}
		r.wantLocal("after the disk has recovered")
	})
}

// crowd fills the journal with the rig's data, and then with uploads of a neighbour, which it returns.
// None of the rig's data is due yet.
func (r *keepRig) crowd() *keepRig {
	r.upload(0, 3<<19)
	neighbour := &keepRig{tierRig: new(*r.tierRig)}
	neighbour.v, neighbour.image = create(r.t, r.e, r.config(2, 1<<20)), make([]byte, 1<<20)
	for range 7 {
		neighbour.upload(0, 512<<10)
	}
	r.wantCopied("before the burst", 0)
	return neighbour
}

// burst writes 3 MiB, which reuses the oldest segments, and returns the time of the slowest write.
func (r *keepRig) burst() (slowest time.Duration) {
	for range 24 {
		began := time.Now()
		r.write(0, 128<<10)
		slowest = max(slowest, time.Since(began))
		synctest.Wait()
	}
	return slowest
}

func TestBurstInAnOutageKeepsCachedData(t *testing.T) {
	for _, outage := range []string{"refused", "hung"} {
		t.Run(outage, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newKeepRig(t, 2<<20)
				neighbour := r.crowd()
				ended := make(chan struct{})
				defer close(ended)
				r.w.setFault(func(op string) error {
					if op == "put" && outage == "hung" {
						<-ended
					}
					if op == "put" || op == "getrange" {
						return objectstore.ErrTransient
					}
					return nil
				})
				neighbour.write(0, 4096)
				time.Sleep(5 * time.Second)
				r.slow.Store(true)
				neighbour.burst()
				time.Sleep(time.Minute)
				if r.e.journal.Blocks().Holds(1) {
					t.Fatal("the burst has reused no segment")
				}
				r.slow.Store(false)
				r.wantLocal("after the burst")
			})
		})
	}
}

func TestStalledCacheDelaysABurstInAnOutageOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 2<<20)
		neighbour := r.crowd()
		r.refuse("put")
		r.hung.Store(true)
		defer r.hung.Store(false)
		began := time.Now()
		if slowest := neighbour.burst(); slowest > r.e.opt.CommandWait/4 || time.Since(began) > 6*time.Second {
			t.Errorf("the writes took %s, and the slowest %s", time.Since(began), slowest)
		}
	})
}

func TestCorruptDataInTheJournalIsFetched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20)
		r.fill(0)
		r.restart(r.w)
		succeed(t, r.w.disk.Corrupt("/cache/journal/000000", 64<<10, []byte{1}))
		r.read(0, 1<<20)
		if s := r.v.CacheStatus(); s.MissBytes != 64<<10 {
			t.Errorf("one line should miss: %+v", s)
		}
		r.wantLocal("after the fetch")
	})
}

func TestDeletingTheCacheFileEmptiesTheCache(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newKeepRig(t, 1<<20)
		r.fill(0)
		closeEngine(t, r.e)
		succeed(t, r.w.disk.Remove(readCacheFiles[0]))
		if r.restart(r.w); r.v.CacheStatus().ResidentBytes != 0 {
			t.Errorf("%+v", r.v.CacheStatus())
		}
		r.read(0, 1<<20)
	})
}

// The owner uploads a write of epoch 2. The replica has that write, or a former owner's under its LSN.
func TestReplicaKeepsOnlyTheOwnersRecords(t *testing.T) {
	for _, epoch := range []uint64{1, 2} {
		t.Run(fmt.Sprint("epoch ", epoch), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				owner := newKeepRig(t, 1<<20)
				owner.restart(owner.w)
				owner.upload(0, 4096)

				r, f := &keepRig{}, &follower{alone: alone{epoch: epoch}}
				o := newWorld().options(t)
				o.Node, o.FormatLevel, o.ReadCacheBytes, o.FS = uuid.UUID{2}, formatLevel5, 8<<20, vfs.Faulty(o.FS, r.count)
				e, err := Open(t.Context(), o)
				succeed(t, err)
				defer e.Close(context.Background())
				v, err := e.Replicate(t.Context(), owner.config(1, 1<<20), func(replica *Replica, _ Held) Replicator {
					f.r = replica
					return f
				})
				succeed(t, err)
				rec := journal.Record{Kind: journal.KindData, Length: 4096, PayloadBytes: 4096}
				entry, err := f.r.Receive(t.Context(), rec, false, func(into [][]byte) error {
					copy(into[0], owner.image[2-epoch:])
					return nil
				})
				succeed(t, err)
				succeed(t, f.Append(notLeading{entry}))
				time.Sleep(time.Second)
				e.journal.DropKept()
				r.journalReads.Store(0)
				f.r.InBucket(1)
				time.Sleep(time.Second)

				resident, reads := v.CacheStatus().ResidentBytes, r.journalReads.Load()
				if same := epoch == 2; v.homeLSN() != 1 || (resident > 0) != same || (reads == 0) != same || r.lineBytes.Load() != 0 {
					t.Errorf("at LSN %d: %d bytes resident, %d copied, %d reads of the journal", v.homeLSN(), resident, r.lineBytes.Load(), reads)
				}
			})
		})
	}
}

// One upload hangs while later ones succeed, so the next epoch uploads them again under another version.
func TestRepeatedUploadLeavesNoUnusableData(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var warnings bytes.Buffer
		r := newKeepRig(t, 2<<20, func(o *Options) {
			o.Logger = slog.New(slog.NewTextHandler(&warnings, &slog.HandlerOptions{Level: slog.LevelWarn}))
			o.MaxObjectBytes, o.MaxObjectAge = 256<<10, time.Hour // the last write stays dirty
		})
		store := faulty.Wrap(r.bucket.Bucket)
		r.bucket.Bucket = store
		r.upload(0, 4096)
		store.Add(faulty.Fault{Op: objectstore.OpPut, Prefix: r.logKey(r.v.Uploaded().Position.Seq), Action: faulty.Hang})
		r.write(0, 1<<20)
		_, err := r.v.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		want := slices.Clone(r.image)
		time.Sleep(2 * time.Second)
		r.write(512<<10, 128<<10)
		killed := r.w.crash(r.rng)
		killed.disk = r.w.disk
		r.restart(killed)
		_, err = r.v.WaitSnapshot(t.Context(), "s")
		succeed(t, err)
		reader, err := r.e.OpenSnapshot(t.Context(), r.config(1, 0).Bucket, r.v.id, "s")
		succeed(t, err)
		defer reader.Close()
		r.wantContent(reader.Volume(), want)
		if synctest.Wait(); strings.Contains(warnings.String(), "unusable") {
			t.Error(warnings.String())
		}
	})
}
