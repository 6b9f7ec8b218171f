package readcache

import (
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

func TestWarmLinesYieldOnlyToHotLines(t *testing.T) {
	owned := openDisk(t, vfs.NewMem(), 100)
	replica := owned.d.Volume(uuid.UUID{2})
	writeLines(owned, 0, 60, Prefetched)
	if room := owned.d.WarmRoom(); room != 30*lineBytes {
		t.Errorf("room for %d bytes", room)
	}
	writeLines(replica, 0, 300, Warmed)
	writeLines(owned, 1000, 300, Fetched)
	wantLines(t, owned, 0, 60, 60)
	if replica.Promote(); owned.d.Usage().Hot != 89*lineBytes {
		t.Errorf("after a scan and Promote: %+v", owned.d.Usage())
	}
	replica.Demote()
	writeLines(owned, 60, 30, Prefetched)
	writeLines(replica, 0, 300, Warmed)
	wantLines(t, owned, 0, 90, 90)
}

func TestSweepReleasesStaleWarmLines(t *testing.T) {
	v := openDisk(t, vfs.NewMem(), 100)
	writeLines(v, 0, 5, Prefetched)
	writeLines(v, 5, 20, Warmed)
	v.Sweep()
	v.KeepWarm(0, 15*LineSectors)
	if v.Sweep(); v.HotBytes() != 15*lineBytes || v.d.Usage().Warm != 10*lineBytes {
		t.Errorf("%d bytes are hot: %+v", v.HotBytes(), v.d.Usage())
	}
}

func TestDemotionsWhileLoadingShareOnePass(t *testing.T) {
	mem := vfs.NewMem()
	v := openDisk(t, mem, 40)
	for n := range byte(4) {
		writeLines(v.d.Volume(uuid.UUID{n}), 0, 1<<n, Prefetched)
	}
	saveLocator(t, v)
	v.d.c.Close()
	v = whileLoading(t, mem, 40, func(v *DiskVolume) {
		volume := func(n byte) *DiskVolume { return v.d.Volume(uuid.UUID{n}) }
		for n := range byte(3) {
			volume(n).Demote()
		}
		if passes := len(v.d.load.changes); passes != 1 {
			t.Errorf("%d passes over the index", passes)
		}
		volume(1).Promote()
		volume(2).Promote()
		volume(2).Demote()
	})
	if u := v.d.Usage(); u.Warm != (1+4)*lineBytes || u.Hot != (2+8)*lineBytes {
		t.Errorf("%+v", u)
	}
}
