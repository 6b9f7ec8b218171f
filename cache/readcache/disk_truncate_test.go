package readcache

import (
	"os"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/cache/vfs"
)

func TestTruncationIsReportedOnce(t *testing.T) {
	for _, running := range []bool{true, false} {
		mem := vfs.NewMem()
		var reports atomic.Int32
		start := func() *DiskVolume {
			c := open(t, Options{MemoryBytes: 4 << 20, ReserveBytes: 8 << 20, OnTruncation: func(error) { reports.Add(1) }})
			return c.OpenDisk(mem, diskPath, fileBytes(20)).Volume(vol)
		}
		v := start()
		writeLines(v, 0, 20, Written)
		if !running {
			v.d.c.Close()
		}
		f, err := mem.OpenFile(diskPath, os.O_RDWR, 0)
		if err != nil || f.Truncate(fileBytes(5)+100) != nil {
			t.Fatal("cannot truncate", err)
		}
		if !running {
			v = start()
		}
		wantLines(t, v, 0, 20, 5)
		writeLines(v, 5, 15, Fetched)
		wantLines(t, v, 0, 20, 20)
		v.d.c.Close()
		start().d.c.Close()
		if n := reports.Load(); n != 1 {
			t.Errorf("running %v: %d reports", running, n)
		}
	}
}
