package host

import (
	"context"
	"errors"
	"log/slog"
	"os"
	"time"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

const (
	dirtyLimit = 32 << 20
	dirtyCheck = 200 * time.Millisecond
)

// LimitDirtyPages writes back the file system of dir in small steps while the journal on it is in use,
// until ctx ends. Linux otherwise lets other programs collect gigabytes of dirty pages and then writes
// them all at once, and a sync of the journal waits behind them whatever its I/O priority.
// idle returns the time since the journal's last write.
func LimitDirtyPages(ctx context.Context, dir string, idle func() time.Duration, log *slog.Logger) {
	err := limitDirty(ctx, idle, dirtyBytes, func() error { return syncFileSystem(dir) })
	if err != nil {
		log.Info("dirty pages are not limited: other programs on the journal's disk can delay writes", "err", err)
	}
}

func limitDirty(ctx context.Context, idle func() time.Duration, dirty func() (uint64, error), writeBack func() error) error {
	for {
		select {
		case <-ctx.Done():
			return nil
		case <-time.After(dirtyCheck):
		}
		if idle() >= dirtyCheck {
			continue
		}
		switch n, err := dirty(); {
		case errors.Is(err, os.ErrNotExist), errors.Is(err, os.ErrPermission):
			return err
		case n > dirtyLimit:
			// Any other error belongs to some file, and that file's own sync still reports it.
			if err := writeBack(); errors.Is(err, os.ErrPermission) || errors.Is(err, errors.ErrUnsupported) {
				return err
			}
		}
	}
}

// dirtyBytes counts all file systems: only debugfs has the figure for one.
func dirtyBytes() (uint64, error) {
	proc, err := procfs.NewDefaultFS()
	if err != nil {
		return 0, err
	}
	info, err := proc.Meminfo()
	if err != nil || info.DirtyBytes == nil {
		return 0, err
	}
	return *info.DirtyBytes, nil
}

func syncFileSystem(dir string) error {
	f, err := os.Open(dir)
	if err != nil {
		return err
	}
	defer f.Close()
	return os.NewSyscallError("syncfs", unix.Syncfs(int(f.Fd())))
}
