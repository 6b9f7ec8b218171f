package tier

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

// smallFiles opens a full cache with so many files of 1 MiB. Its operations on files add to calls.
func smallFiles(t *testing.T, files int64, calls *atomic.Int64) *largeCache {
	fs := vfs.Faulty(vfs.NewMem(), func(vfs.Op, string, int64, int) error {
		calls.Add(1)
		return nil
	})
	shape := largeShape{fs: fs, dir: "/cache", written: files << 20, segmentBytes: 1 << 20, extentBytes: 64 << 10}
	shape.build(t)
	return shape.open(t)
}

// A walk through all files makes no call and allocates nothing, so the least CPU time of several runs is
// compared too. With thirty times the files, such a walk takes thirty times as long.
func TestWorkDoesNotFollowTheSizeOfTheCache(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, compareWork) // the clock decides whether the node is busy, and when the log is synced
}

func compareWork(t *testing.T) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	type work struct {
		lookups, calls, allocated int64
		cpu                       time.Duration
	}
	steps := []struct {
		name string
		run  func(*largeCache)
	}{
		{"a miss", func(c *largeCache) { c.miss(1) }},
		{"a hit", func(c *largeCache) { c.hit(c.files() - 1) }},
		{"the status", (*largeCache).status},
		{"a segment", (*largeCache).writeSegment},
		{"an idle step of the cleaner", func(c *largeCache) { c.node.cleanStep() }},
		{"a search for seals to page", func(c *largeCache) { c.node.pool.PageSeals() }},
	}
	measure := func(files int64) (all []work) {
		var calls atomic.Int64
		c := smallFiles(t, files, &calls)
		for _, step := range steps {
			var before, after runtime.MemStats
			w := work{cpu: math.MaxInt64, allocated: math.MaxInt64}
			c.lookups = 0
			calls.Store(0)
			for range 10 {
				runtime.ReadMemStats(&before)
				began := threadTime()
				step.run(c)
				w.cpu = min(w.cpu, threadTime()-began)
				runtime.ReadMemStats(&after)
				w.allocated = min(w.allocated, int64(after.TotalAlloc-before.TotalAlloc))
			}
			w.lookups, w.calls = int64(c.lookups), calls.Load()
			all = append(all, w)
		}
		return all
	}
	small, large := measure(300), measure(9000)
	for i, step := range steps {
		s, l := small[i], large[i]
		t.Logf("%s: %+v and %+v", step.name, s, l)
		moreCalls := l.lookups > s.lookups || l.calls > 2*s.calls+8
		if moreCalls || l.allocated > 2*s.allocated+1024 || l.cpu > 8*s.cpu {
			t.Errorf("%s takes more work in the larger cache", step.name)
		}
	}
}

// Each call of the file system takes 100 µs.
func TestStartDoesNotFollowTheSizeOfTheCache(t *testing.T) {
	testtier.SlowUnderRace(t)
	measure := func(files int64) (took time.Duration) {
		synctest.Test(t, func(t *testing.T) {
			shape := largeShape{fs: vfs.NewMem(), dir: "/cache", written: files << 20, fetched: files << 20, segmentBytes: 1 << 20, extentBytes: 128 << 10}
			shape.build(t)
			shape.addLocators(t)
			shape.fs = vfs.Faulty(shape.fs, func(vfs.Op, string, int64, int) error {
				time.Sleep(100 * time.Microsecond)
				return nil
			})
			began := time.Now()
			c := shape.start(t)
			c.firstReads()
			took = time.Since(began)
			if limit := c.node.disk.PinLimit(); limit < shape.fetched {
				t.Errorf("only %d bytes can be pinned while the cache loads", limit)
			}
			c.awaitLoaded()
		})
		return took
	}
	if small, large := measure(300), measure(3000); large > small*3/2 {
		t.Errorf("the starts took %v and %v", small, large)
	}
}

func TestLocatorsAreWrittenWhenDue(t *testing.T) {
	testtier.SlowUnderRace(t)
	for _, level := range []int{locatorLevel - 1, locatorLevel} {
		synctest.Test(t, func(t *testing.T) {
			var linesSaved, poolSaved atomic.Int64
			fs := vfs.Faulty(vfs.NewMem(), func(op vfs.Op, name string, _ int64, _ int) error {
				if op == vfs.OpRename && strings.Contains(name, "readcache.locator") {
					linesSaved.Add(1)
				} else if op == vfs.OpRename && strings.Contains(name, "readcache.recent-locator") {
					poolSaved.Add(1)
				}
				return nil
			})
			shape := largeShape{fs: fs, dir: "/cache", written: 2 << 30, fetched: 2 << 30, segmentBytes: 64 << 20, extentBytes: 1 << 20, level: level}
			shape.build(t)
			want := func(when string, saves int64) {
				t.Helper()
				c := shape.open(t)
				defer c.close()
				c.node.spawn(c.node.locatorLoop)
				time.Sleep(time.Hour)
				if lines, pool := linesSaved.Swap(0), poolSaved.Swap(0); lines != saves || pool != saves {
					t.Errorf("level %d, %s: the locators were saved %d and %d times, want %d", level, when, lines, pool, saves)
				}
			}
			if level < locatorLevel {
				want("at first", 0)
				return
			}
			want("at first", 1)
			want("after a restart", 0)
			shape.addLocators(t)
			linesSaved.Store(0)
			poolSaved.Store(0)
			want("after many changes", 1)
		})
	}
}

func TestHotLinesOfThePoolComeInPages(t *testing.T) {
	testtier.SlowUnderRace(t)
	shape := largeShape{fs: vfs.NewMem(), dir: "/cache", written: 40 << 30, fetched: 64 << 20, segmentBytes: 1 << 30, extentBytes: 8 << 20}
	shape.build(t)
	c := shape.open(t)
	v := c.tiers[largeVolume(0)]
	want, _ := v.HotLines(0)
	for line := range uint32(2 * hotPageLines) {
		c.node.pool.Mark(v.env.ID, line, true)
		if c.node.pool.IsHot(v.env.ID, uint64(line)*readcache.LineSectors) {
			want = append(want, line)
		}
	}
	var got []uint32
	for cursor, more := uint32(0), true; more; more = cursor != 0 {
		var page []uint32
		if page, cursor = v.HotLines(cursor); len(page) > hotPageLines {
			t.Fatalf("a page of %d lines", len(page))
		}
		got = append(got, page...)
	}
	slices.Sort(got)
	slices.Sort(want)
	if len(want) <= hotPageLines || !slices.Equal(got, want) {
		t.Errorf("%d lines, want %d", len(got), len(want))
	}
}

// BenchmarkLargeCache is the yardstick of a full cache: run it with -benchtime 1x. It takes minutes, and
// 2 GiB of memory. Waits are elapsed times, and all others are CPU times: of the process until the end of
// loading, and otherwise of the calling thread. The file system needs 4 GiB of free space.
func BenchmarkLargeCache(b *testing.B) {
	for _, gib := range []int64{20, 200, 2048} {
		for _, kind := range []string{"written", "fetched"} {
			b.Run(fmt.Sprintf("%dGiB/%s", gib, kind), func(b *testing.B) {
				shape := largeShape{fs: vfs.OS(), dir: b.TempDir(), written: gib << 30, segmentBytes: 64 << 20, extentBytes: 1 << 20}
				if kind == "fetched" { // the pool keeps a few files
					shape.written, shape.fetched = 1<<30, (gib-1)<<30
				}
				shape.build(b)
				shape.addLocators(b)
				measureLarge(b, &shape)
			})
		}
	}
}

func measureLarge(b *testing.B, shape *largeShape) {
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	report := func(name string, n int64, f func(int64)) {
		began := threadTime()
		for i := range n {
			f(i)
		}
		b.ReportMetric(float64(threadTime()-began)/float64(n)/1e3, "µs/"+name)
	}
	var c *largeCache
	began, used := time.Now(), processTime()
	report("open", 1, func(int64) { c = shape.start(b) })
	c.firstReads()
	b.ReportMetric(time.Since(began).Seconds()*1e3, "ms-wait/first-reads")
	c.awaitLoaded()
	b.ReportMetric((processTime()-used).Seconds()*1e3, "ms/load")
	report("locators", 1, func(int64) { succeed(b, c.node.SaveLocators(b.Context())) })
	for file := range c.files() { // into the page cache
		c.hit(file)
	}
	report("hit", 20000, func(int64) { c.hit(rand.Int64N(c.files())) })
	report("miss", 20000, c.miss)
	report("status", 100, func(int64) { c.status() })
	hot := c.tiers[largeVolume(0)]
	for line := range uint32(c.written / lineBytes / 20) {
		c.node.pool.Mark(hot.env.ID, line, true)
	}
	report("hot-list", 1, func(int64) { hot.hotRuns() })
	reportWait(b, c, "demotion", func() { hot.SetOwned(false) })
	hot.SetOwned(true)
	c.node.pool.Demote(hot.env.ID)
	c.node.pool.Sweep(hot.env.ID)
	c.node.pool.Sweep(hot.env.ID) // no line is hot now, so evictions need no volume's map
	reportWait(b, c, "eviction", func() { report("first-segment", 1, func(int64) { c.writeSegment() }) })
	report("segment", 8, func(int64) { c.writeSegment() })
	reportWait(b, c, "deletion", func() { c.node.Forget(context.Background(), largeVolume(1)) })
	b.ReportMetric(0, "ns/op")
}

// reportWait reports the slowest round of another volume's I/O during an event and just after it. A
// round is a hit in the pool, a miss, and the admission of a line.
func reportWait(b *testing.B, c *largeCache, name string, event func()) {
	var longest time.Duration
	var ended atomic.Bool
	var other sync.WaitGroup
	other.Go(func() {
		file := c.files() - 1
		for last := false; !last; {
			last = ended.Load()
			began := time.Now()
			c.hit(file)
			c.miss(file)
			piece := readcache.Piece{Sector: 1 << 34, Version: 1, Data: c.buffer}
			c.tiers[largeVolume(file)].disk.Write(b.Context(), piece, readcache.Fetched)
			c.node.disk.Wait(b.Context())
			longest = max(longest, time.Since(began))
			time.Sleep(time.Millisecond)
		}
	})
	event()
	ended.Store(true)
	other.Wait()
	b.ReportMetric(longest.Seconds()*1e3, "ms-wait/"+name)
}
