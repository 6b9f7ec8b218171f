package cache

import (
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

func TestColdSequentialRead(t *testing.T) {
	if testing.Short() {
		t.Skip("moves 256 MiB")
	}
	inEachEncoding(t, func(t *testing.T, encoding func(*Options)) {
		if strings.HasSuffix(t.Name(), "/compressed") {
			t.Skip("the encrypted volume is compressed too")
		}
		dir := t.TempDir()
		const size = 256 << 20
		r := newTierRig(t, size, func(o *Options) {
			o.FS, o.Dir, o.SegmentBytes, o.JournalBytes, o.DirtyBudget = vfs.OS(), dir, 8<<20, 64<<20, 32<<20
			o.ArenaBytes, o.ReadCacheBytes, o.ReadCacheMemoryBytes, o.MaxObjectBytes = 0, 0, 0, 0 // the defaults
			encoding(o)
		})
		r.fill(0)
		r.restartCold()
		took := r.read(0, size)
		t.Logf("%d GETs, %d round trips", r.bucket.gets.Load(), took/roundTrip)
		if r.bucket.gets.Load() > 128 || took > 20*roundTrip {
			t.Error("want at most 128 GETs and 20 round trips")
		}
	})
}

func withFetchMemory(o *Options) { o.ReadCacheMemoryBytes = 64 << 20 }

func TestColdFragmentedRead(t *testing.T) {
	inEachEncoding(t, func(t *testing.T, encoding func(*Options)) {
		r := newTierRig(t, 4<<20, func(o *Options) {
			withFetchMemory(o)
			encoding(o)
		})
		r.fill(200)
		r.restartCold()
		took := r.read(1<<20, 1<<20)
		t.Logf("%d GETs, %d round trips", r.bucket.gets.Load(), took/roundTrip)
		if r.bucket.gets.Load() < 30 || took > 3*roundTrip {
			t.Error("want at least 30 fragments in at most 3 round trips")
		}
	})
}

func TestDemandReadsOvertakePrefetch(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 2<<20, withFetchMemory)
		for off := int64(0); off < 200*4096; off += 4096 {
			r.write(off, 4096)
			succeed(t, r.v.Wait(t.Context(), Object))
		}
		r.chill()
		succeed(t, r.v.StartPrefetch())
		synctest.Wait()
		if took := r.read(199*4096, 4096); took != roundTrip {
			t.Errorf("the read took %s", took)
		}
		if r.prefetched(); r.bucket.gets.Load() != 200 {
			t.Errorf("%d GETs for 200 objects", r.bucket.gets.Load())
		}
	})
}

func TestSlowGETsAreHedgedWithinABudget(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newTierRig(t, 7<<20, withFetchMemory)
		r.fill(0)
		r.chill()
		r.bucket.setDelay(func(get int64, _ int) time.Duration {
			if get == 50 || get > 61 {
				return 5 * time.Second
			}
			return roundTrip
		})
		for line := range int64(60) {
			if took := r.read(line*lineBytes, 4096); took > 4*roundTrip {
				t.Errorf("read %d took %s", line, took)
			}
		}
		var reads sync.WaitGroup
		for line := range int64(20) { // all of these are slow
			reads.Go(func() { r.read((60+line)*lineBytes, 4096) })
		}
		reads.Wait()
		if hedges := r.bucket.gets.Load() - 80; hedges < 1 || hedges > 80/hedgeCost {
			t.Errorf("%d hedges for 80 reads", hedges)
		}
	})
}

func TestReadAheadFollowsLatency(t *testing.T) {
	var f fetcher
	f.init(&Options{ReadCacheMemoryBytes: 128 << 20})
	for _, c := range []struct {
		latency time.Duration
		window  int64
	}{{time.Millisecond, 8 << 20}, {5 * time.Millisecond, 20 << 20}, {80 * time.Millisecond, 192 << 20}, {5 * time.Second, 4 << 20}} {
		for range 100 {
			f.adaptLocked(&fetch{n: maxFetchFrames, pri: ahead}, c.latency, nil)
		}
		if got := f.window.Load(); got != c.window {
			t.Errorf("at %s the window is %d MiB, want %d", c.latency, got>>20, c.window>>20)
		}
	}
}
