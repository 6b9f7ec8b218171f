package cache

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
)

func TestColdSequentialRead(t *testing.T) {
	testtier.System.Only(t)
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
	testtier.SlowUnderRace(t)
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
