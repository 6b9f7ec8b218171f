package tier_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/internal/parttest"
	"github.com/isergate/isergate/cache/vfs"
)

// slowDisk returns a disk whose writes take as long as delay says.
func slowDisk(delay *atomic.Int64) vfs.FS {
	return vfs.Faulty(vfs.NewMem(), func(op vfs.Op, _ string, _ int64, _ int) error {
		if op == vfs.OpWrite || op == vfs.OpWritev {
			time.Sleep(time.Duration(delay.Load()))
		}
		return nil
	})
}

func TestQueuedDataIsNotFetched(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var delay atomic.Int64
		delay.Store(int64(10 * time.Millisecond))
		bucket := distant()
		v := parttest.New(t, parttest.Config{Bucket: bucket, Disk: slowDisk(&delay), CacheBytes: 8 << 20, ObjectBytes: 1 << 20})
		began := time.Now()
		for off := int64(0); off < 4<<20; off += 1 << 20 {
			v.Write(off, 1<<20) // its builder is reused while the disk still has the previous ones to write
			v.Must(v.AwaitUploads(t.Context()))
		}
		if took := time.Since(began); took != 0 {
			t.Errorf("the uploads waited %s for the disk", took)
		}
		v.Must(v.Read(0, 4<<20))
		if s := v.Tier.Status(); bucket.Gets.Load() != 0 || s.MissBytes != 0 {
			t.Errorf("%d GETs: %+v", bucket.Gets.Load(), s)
		}
	})
}

// A prefetch keeps the slow disk busy, and an upload still finds room.
func TestFetchesDoNotMakeUploadsSkip(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const size = 32 << 20
		var delay atomic.Int64
		v := parttest.New(t, parttest.Config{Disk: slowDisk(&delay), Bytes: size + 4<<20, CacheBytes: 64 << 20, ObjectBytes: 4 << 20})
		v.Write(0, size)
		v.Upload()
		v.Tier.Drop()
		delay.Store(int64(10 * time.Millisecond))
		v.Must(v.Tier.StartPrefetch())
		time.Sleep(100 * time.Millisecond)
		v.Write(size, 1<<20)
		v.Upload()
		if v.Must(v.Read(size, 1<<20)); v.Tier.Status().MissBytes != 0 {
			t.Errorf("%+v", v.Tier.Status())
		}
		delay.Store(0)
	})
}

// The disk takes 5 s for 16 MiB.
func TestLaggingDisk(t *testing.T) {
	const size = 16 << 20
	for _, pinned := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			var delay atomic.Int64
			delay.Store(int64(10 * time.Millisecond))
			bucket := distant()
			v := parttest.New(t, parttest.Config{Bucket: bucket, Disk: slowDisk(&delay), Bytes: size, CacheBytes: 64 << 20})
			v.Must(v.Tier.SetPinned(pinned))
			synctest.Wait()
			began := time.Now()
			for off := int64(0); off < size; off += line {
				v.Write(off, line)
			}
			v.Must(v.AwaitUploads(t.Context()))
			if took := time.Since(began); !pinned && took > 2*time.Second {
				t.Errorf("the uploads waited %s for the disk", took)
			}
			if !pinned {
				time.Sleep(time.Minute)
			}
			refetched := bucket.Gets.Load()
			v.Must(v.Read(0, size))
			if s := v.Tier.Status(); s.MissBytes != 0 || bucket.Gets.Load() != refetched || (refetched == 0) != pinned {
				t.Errorf("pinned %v: %d GETs before the read and %d after: %+v", pinned, refetched, bucket.Gets.Load(), s)
			}
		})
	}
}
