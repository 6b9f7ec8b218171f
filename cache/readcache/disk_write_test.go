package readcache

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

func TestSyncWaitsForAQuietSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var synced atomic.Bool
		v := openDisk(t, vfs.Through(vfs.NewMem(), func(op string, f func() error) error {
			if op == "syncdata" {
				synced.Store(true)
			}
			return f()
		}), 8)
		time.Sleep(time.Second / 2) // between the checks of the sync loop
		for i, step := range []struct {
			seconds, updates int
			want             bool
		}{{31, 1, true}, {290, busyUpdates, false}, {10, busyUpdates, true}, {60, busyUpdates, false}, {2, 0, true}} {
			for range step.seconds {
				writeLines(v, 0, 1, Written)
				for range step.updates {
					v.MarkRead(ctx, 0, 8)
				}
				time.Sleep(time.Second)
			}
			if got := synced.Swap(false); got != step.want {
				t.Errorf("step %d: synced is %v", i, got)
			}
		}
	})
}
