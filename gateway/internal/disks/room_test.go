package disks

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

func TestRoomForReadCache(t *testing.T) {
	const gib = units.GiB
	for disk, want := range map[cacheDisk]units.Size{
		{space: 870 * gib, journal: 16 * gib}:                 738,
		{space: 870 * gib}:                                    782,
		{space: 870 * gib, journal: 4 * gib, hasBucket: true}: 385,
		{space: 14 * gib, journal: 4 * gib}:                   4,
		{space: 8 * gib, journal: 4 * gib}:                    1,
		{space: 3 * gib, journal: 4 * gib}:                    0,
	} {
		if got := disk.room(); got/gib != want || got < 0 {
			t.Errorf("%+v: %s, want %d GiB", disk, got.Human(), int64(want))
		}
	}
}

// The files are sparse, and far larger than what other tests may write to the disk meanwhile.
func TestRoomIncludesTheFormerCache(t *testing.T) {
	c := &config.Config{DataDir: filepath.Join(t.TempDir(), "new"), Bucket: config.Bucket{URL: "mem:"}}
	before, err := RoomForReadCache(c)
	if err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"readcache", "journal/000000"} {
		path := filepath.Join(c.DataDir, name)
		_ = os.MkdirAll(filepath.Dir(path), 0o700)
		_ = os.WriteFile(path, nil, 0o600)
		if err := os.Truncate(path, int64(units.TiB)); err != nil {
			t.Fatal(err)
		}
	}
	after, err := RoomForReadCache(c)
	if gain := after - before; err != nil || gain < 1700*units.GiB || gain > 2000*units.GiB {
		t.Errorf("%s, then %s: %v", before.Human(), after.Human(), err)
	}
}
