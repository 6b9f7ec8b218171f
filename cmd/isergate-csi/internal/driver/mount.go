package driver

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"slices"

	"github.com/container-storage-interface/spec/lib/go/csi"
	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	mount "k8s.io/mount-utils"
	"k8s.io/utils/exec"

	"github.com/isergate/isergate/cmd/isergate-csi/internal/host"
)

// Mounter formats, mounts and grows file systems.
type Mounter struct {
	mounts *mount.SafeFormatAndMount
	log    *slog.Logger
}

// NewMounter returns a Mounter that uses the programs in PATH.
func NewMounter(log *slog.Logger) *Mounter {
	mounts, programs := mount.NewWithoutSystemd(""), exec.New()
	if _, err := programs.LookPath("mount"); err != nil {
		mounts = directMounter{mounts}
	}
	return &Mounter{mount.NewSafeFormatAndMount(mounts, programs), log}
}

// leadsTo reports whether path is the device, or is on its file system.
func leadsTo(path string, d host.Device) bool {
	var at, device unix.Stat_t
	if unix.Stat(path, &at) != nil || unix.Stat(d.Path(), &device) != nil {
		return false
	}
	return at.Dev == device.Rdev || at.Mode&unix.S_IFMT == unix.S_IFBLK && at.Rdev == device.Rdev
}

func isDirectory(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// mountFileSystem formats an empty disk, mounts it, and grows the file system of an enlarged clone.
func (m *Mounter) mountFileSystem(d host.Device, path string, c *csi.VolumeCapability, readOnly bool) error {
	options := slices.Clone(c.GetMount().GetMountFlags())
	if readOnly = readOnly || slices.Contains(options, "ro"); readOnly {
		options = append(options, "ro")
	}
	if fileSystem(c) == xfs {
		options = append(options, "nouuid") // a clone has its origin's UUID
	}
	if !leadsTo(path, d) {
		if err := errors.Join(m.unmount(path), os.MkdirAll(path, 0o750)); err != nil {
			return err
		}
		if err := m.formatAndMount(d.Path(), path, fileSystem(c), options); err != nil {
			return err
		}
	}
	if readOnly {
		return nil
	}
	return m.grow(d, path)
}

// formatAndMount does not leave it to blkid alone whether a disk is empty, because blkid also says
// so after a read error.
func (m *Mounter) formatAndMount(device, path, kind string, options []string) error {
	writable := !slices.Contains(options, "ro")
	found, err := probe(device, writable)
	if err != nil {
		return err
	}
	m.log.Debug("step", "mount", path, "found", found)
	switch {
	case found == "":
		noDiscard := map[string][]string{ext4: {"-E", "nodiscard"}, xfs: {"-K"}}
		return m.mounts.FormatAndMountSensitiveWithFormatOptions(device, path, kind, options, nil, noDiscard[kind])
	case found != kind:
		return fmt.Errorf("the volume holds %s, not %s: use a StorageClass with the same fstype as its source", found, kind)
	case found == ext4 && writable:
		out, err := m.mounts.Exec.Command("e2fsck", "-p", device).CombinedOutput()
		const uncorrected = 4 // lower statuses mean that errors were repaired
		if exit, ok := errors.AsType[exec.ExitError](err); err != nil && (!ok || exit.ExitStatus() >= uncorrected) {
			return fmt.Errorf("e2fsck %s: %w: %s", device, err, out)
		}
	}
	return m.mounts.Mount(device, path, kind, options)
}

// probe returns the file system whose superblock a disk has, or "". If erase is set, it erases the
// superblock of an interrupted mkfs.xfs. mke2fs needs no such care: it writes its superblock last.
func probe(device string, erase bool) (string, error) {
	f, err := os.Open(device)
	if err != nil {
		return "", err
	}
	defer f.Close()
	head := make([]byte, 4096)
	if _, err := f.ReadAt(head, 0); err != nil {
		return "", err
	}
	const xfsInProgress, extMagic = 126, 1024 + 56 // offsets
	switch isXFS := string(head[:4]) == "XFSB"; {
	case isXFS && head[xfsInProgress] == 1 && erase:
		return "", os.WriteFile(device, make([]byte, len(head)), 0)
	case isXFS:
		return xfs, nil
	case string(head[extMagic:extMagic+2]) == "\x53\xEF":
		return ext4, nil
	}
	return "", nil
}

func (m *Mounter) grow(d host.Device, path string) error {
	m.log.Debug("step", "grow", path)
	_, err := mount.NewResizeFs(m.mounts.Exec).Resize(d.Path(), path)
	return err
}

// bind mounts a staged file system at target, or the device itself if staging is empty.
func (m *Mounter) bind(d host.Device, staging, target string, readOnly bool) error {
	if leadsTo(target, d) {
		var s unix.Statfs_t
		if err := unix.Statfs(target, &s); err != nil {
			return err
		}
		// A read-only bind mount takes two steps, so a writable one may be half done.
		if !readOnly || s.Flags&unix.ST_RDONLY != 0 {
			return nil
		}
	} else if mounted, _ := m.mounts.IsMountPoint(target); mounted { // an error shows again below
		return status.Errorf(codes.AlreadyExists, "something else is mounted at %s", target)
	}
	if err := m.remove(target); err != nil {
		return err
	}
	source, options := staging, []string{"bind"}
	if readOnly {
		options = append(options, "ro")
	}
	var err error
	if staging == "" {
		source, err = d.Path(), os.WriteFile(target, nil, 0o600)
	} else {
		err = os.Mkdir(target, 0o750)
	}
	if err != nil {
		return err
	}
	m.log.Debug("step", "bind", target)
	return m.mounts.Mount(source, target, "", options)
}

// unmount succeeds if nothing is mounted. It also handles a file system that has shut down.
func (m *Mounter) unmount(path string) error {
	mounted, err := m.mounts.IsMountPoint(path)
	switch {
	case mounted || mount.IsCorruptedMnt(err):
		m.log.Debug("step", "unmount", path)
		return m.mounts.Unmount(path)
	case errors.Is(err, fs.ErrNotExist):
		return nil
	}
	return err
}

// remove unmounts a path and deletes the mount point.
func (m *Mounter) remove(path string) error {
	if err := m.unmount(path); err != nil {
		return err
	}
	if err := os.Remove(path); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
