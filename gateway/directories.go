package gateway

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/internal/disks"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/units"
)

// MountsFileText returns the mounts file (see config.MountsSuffix) for a complete configuration.
// It names the file systems that hold the node's directories now.
func MountsFileText(c *config.Config) []byte { return disks.MountsFileText(c) }

func (n *Node) warnOfDirectories() {
	for _, w := range n.dirs.Warnings {
		switch text := w.Text + ": " + w.Remedy; w.Kind {
		case disks.InMemory:
			n.events.Emit("warning", "directory_in_memory", uuid.Nil, text)
		case disks.NotMounted:
			n.events.Emit("warning", "disk_not_mounted", uuid.Nil, text)
		default:
			n.log.Info("note on the node's directories", "note", text)
		}
	}
	if n.machine.SharesProcess {
		return
	}
	for _, f := range doctor.CheckSpace(&n.cfg) {
		if f.Result == doctor.Warning { // disk_low reports a disk that is full already
			n.events.Emit("warning", "cache_exceeds_disk", uuid.Nil, "the cache may outgrow "+f.Detail+": "+f.Remedy)
		}
	}
}

// checkDirectories fails if the node could not create a file in one of its directories. It writes
// nothing. Open files still take writes then, so some writers would notice only much later.
func (n *Node) checkDirectories(context.Context) error {
	data, c := n.cfg.DataDir, n.cfg.Cache
	for _, dir := range []string{
		data, filepath.Join(data, "maps"), filepath.Join(data, "layers"), filepath.Join(data, "damage"), n.clusterDir(),
		c.JournalDir, filepath.Join(cmp.Or(c.JournalDir, data), "journal"), c.ReadCacheDir,
	} {
		err := unix.Faccessat(unix.AT_FDCWD, dir, unix.W_OK|unix.X_OK, unix.AT_EACCESS)
		var info unix.Stat_t
		if errors.Is(err, unix.EACCES) && unix.Stat(dir, &info) == nil {
			return fmt.Errorf("user %d cannot write to %s, which belongs to user %d and has mode %04o: correct that with chown or chmod", os.Geteuid(), dir, info.Uid, info.Mode&0o7777)
		} else if err != nil && !errors.Is(err, unix.ENOENT) { // some are made on first use
			return fmt.Errorf("cannot write to %s: %w", dir, err)
		}
	}
	return nil
}

// RoomForReadCache returns how large a read cache the disk of a complete configuration can hold.
func RoomForReadCache(c *config.Config) (units.Size, error) { return disks.RoomForReadCache(c) }

// MemoryLimit returns the memory of this machine, or the lower limit of this process's control group.
func MemoryLimit() units.Size { return host.MemoryLimit(os.Getpid()) }
