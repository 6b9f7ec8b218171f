package work

import (
	"io/fs"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/jobs"
)

func TestOnlyLastingWriteFailuresAreReported(t *testing.T) {
	for name, c := range map[string]struct {
		path                   string
		recurs, broken, report bool
	}{
		"once":             {path: "/d/f"},
		"directory":        {path: "/d"},
		"recurring":        {path: "/d/f", recurs: true, report: true},
		"unwritable, idle": {path: "/d/f", broken: true, report: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var files Files
				var broken atomic.Bool
				s, disk := new(jobs.Scheduler), vfs.NewMem()
				if err := disk.MkdirAll("/d", 0o700); err != nil {
					t.Fatal(err)
				}
				term := s.Begin(t.Context(), jobs.Subject{})
				defer term.End()
				files.Schedule(term, vfs.Faulty(disk, func(op vfs.Op, _ string, _ int64, _ int) error {
					if op == vfs.OpWrite && broken.Load() {
						return syscall.EIO
					}
					return nil
				}))
				broken.Store(c.broken)
				for i := range 400 {
					if i == 0 || c.recurs {
						files.Note(&fs.PathError{Op: "write", Path: c.path, Err: syscall.EIO})
					}
					time.Sleep(time.Second / 4)
				}
				if failing := s.Failing(); (len(failing) > 0) != c.report {
					t.Errorf("before the cure: %+v", failing)
				}
				broken.Store(false)
				time.Sleep(time.Minute + time.Second)
				if left, _ := disk.ReadDir("/d"); s.All()[0].Err != nil || len(left) > 0 {
					t.Errorf("after the cure: %+v, and the files %v", s.All(), left)
				}
			})
		})
	}
}
