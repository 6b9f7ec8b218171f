package driver

import (
	"context"
	"errors"
	"os"
	"slices"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"

	"github.com/isergate/isergate/cmd/isergate-csi/internal/host"
)

const (
	trimCheckInterval = 10 * time.Minute
	trimStepBytes     = 16 << 30   // an unmount waits for at most one step
	fitrim            = 0xC0185879 // FITRIM of <linux/fs.h>
)

// runningTrim keeps a volume's mount busy until done is closed.
type runningTrim struct {
	volume string
	cancel context.CancelFunc
	done   chan struct{}
}

// Trim discards the free blocks of each staged file system, one at a time, until ctx ends. The first
// trim comes soon after the mount, because a pod may not live for a whole interval.
func (n *Node) Trim(ctx context.Context, interval time.Duration) {
	var last map[string]time.Time
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(min(interval, trimCheckInterval)):
		}
		trimmed := map[string]time.Time{}
		for _, id := range n.staged() {
			if time.Since(last[id]) < interval {
				trimmed[id] = last[id]
			} else if err := n.trim(ctx, id); err == nil {
				trimmed[id] = time.Now()
			} else if code := status.Code(err); code != codes.Aborted && code != codes.NotFound && !errors.Is(err, context.Canceled) {
				n.Plugin.Log.Warn("cannot trim the file system; will retry", "volume", id, "err", err)
			}
		}
		last = trimmed
	}
}

// trim excludes other calls only while it starts, so that a trim without a path cannot block them.
func (n *Node) trim(ctx context.Context, id string) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	running := &runningTrim{id, cancel, make(chan struct{})}
	defer close(running.done)
	var d host.Device
	if err := n.Plugin.exclusively(id, func() (err error) {
		n.trimming.Store(running)
		_, d, err = n.device(id, "")
		return err
	}); err != nil {
		return err
	}
	path, err := writableMount(d)
	if err != nil {
		return err
	}
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	for start := int64(0); start < d.SizeBytes() && ctx.Err() == nil; start += trimStepBytes {
		span := struct{ start, length, minLength int64 }{start, trimStepBytes, 0}
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, dir.Fd(), fitrim, uintptr(unsafe.Pointer(&span)))
		if errno == unix.EINVAL && start > 0 { // the file system is smaller than its disk
			break
		} else if errno != 0 {
			return os.NewSyscallError("FITRIM", errno)
		}
	}
	return ctx.Err()
}

// stopTrim ends a volume's trim. The caller must exclude other calls for the volume.
func (n *Node) stopTrim(ctx context.Context, id string) error {
	running := n.trimming.Load()
	if running == nil || running.volume != id {
		return nil
	}
	running.cancel()
	select {
	case <-running.done:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

// writableMount returns the oldest writable mount of a device, which is its staging path. It fails
// with NotFound for a block volume.
func writableMount(d host.Device) (string, error) {
	var device unix.Stat_t
	if err := unix.Stat(d.Path(), &device); err != nil {
		return "", err
	}
	mounts, err := mount.ParseMountInfo("/proc/self/mountinfo")
	if err != nil {
		return "", err
	}
	for _, m := range mounts {
		if unix.Mkdev(uint32(m.Major), uint32(m.Minor)) == device.Rdev && slices.Contains(m.SuperOptions, "rw") && leadsTo(m.MountPoint, d) {
			return m.MountPoint, nil
		}
	}
	return "", notFound("writable file system on", d.Path())
}
