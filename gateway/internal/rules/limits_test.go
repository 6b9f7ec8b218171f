package rules

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
)

func TestVolumeLimits(t *testing.T) {
	for _, c := range []struct {
		level          uint8
		live, trashed  int
		create, delete string
	}{
		{5, catalog.MaxVolumes - 1, catalog.MaxTrashed - 1, "<nil>", "<nil>"},
		{5, catalog.MaxVolumes, 1, "4096 volumes is reached: delete volumes", "<nil>"},
		{5, 1, catalog.MaxTrashed, "<nil>", "deleted volumes is reached: purge some"},
		{4, 1, catalog.MaxVolumes - 1, "upgrade finalize", "<nil>"},
	} {
		s := &catalog.State{Level: c.level, Volumes: make([]catalog.Volume, c.live+c.trashed)}
		for i := range c.trashed {
			s.Volumes[i].Trash.Name = "v"
		}
		for l, want := range map[Limit]string{VolumeLimit(s): c.create, TrashLimit(s): c.delete} {
			if got := fmt.Sprint(l.Admit()); !strings.Contains(got, want) {
				t.Errorf("%+v: %s", c, got)
			}
		}
	}
}

func TestNearLimit(t *testing.T) {
	for want, s := range map[string]cache.SnapshotSummary{
		"":                                       {Count: 4010, Scheduled: 4000, Clones: 921},
		"922 of at most 1024 clones":             {Clones: 922},
		"90 of at most 96 unscheduled snapshots": {Count: 4090, Scheduled: 4000},
		"3700 of at most 4096 unscheduled snapshots": {Deleted: 3700},
	} {
		s.MaxSnapshots, s.MaxClones = 4096, 1024
		if got := NearLimit(s, 57); got != want || NearLimit(s, 58) == "" {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
