package readcache

import (
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/isergate/isergate/cache/vfs"
)

func TestLentDataIsReleasedInOrder(t *testing.T) {
	for _, fail := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			resume := make(chan struct{})
			v := openDisk(t, vfs.Faulty(vfs.NewMem(), func(op vfs.Op, _ string, _ int64, _ int) error {
				if op == vfs.OpWrite || op == vfs.OpWritev {
					if <-resume; fail {
						return errors.New("broken")
					}
				}
				return nil
			}), 8)
			v.Write(ctx, piece(LineSectors, 8, 1), Written)
			synctest.Wait()
			var released atomic.Int32
			for sector := uint64(0); sector < 32; sector += 8 {
				p := piece(sector, 8, 1)
				v.Lend(ctx, p, Written)
				if sector%16 == 0 {
					v.d.AfterWrites(func() { clear(p.Data); released.Add(1) })
				}
			}
			if synctest.Wait(); released.Load() != 0 {
				t.Error("data was released before it was written")
			}
			close(resume)
			if synctest.Wait(); released.Load() != 2 || found(t, v, 0, 32, 1) == fail {
				t.Errorf("disk fails: %v; %d releases", fail, released.Load())
			}
		})
	}
}
