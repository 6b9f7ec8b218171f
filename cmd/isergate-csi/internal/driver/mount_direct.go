package driver

import (
	"fmt"
	"slices"
	"strings"

	"golang.org/x/sys/unix"
	mount "k8s.io/mount-utils"
)

// directMounter makes the system calls itself, for hosts without mount(8), such as Talos.
type directMounter struct{ mount.Interface }

// mountFlags are the options that mount(8) does not pass on to the file system.
var mountFlags = map[string]struct{ set, clear uintptr }{
	"": {}, "defaults": {}, "_netdev": {}, "nofail": {},
	"bind": {set: unix.MS_BIND}, "dirsync": {set: unix.MS_DIRSYNC},
	"ro": {set: unix.MS_RDONLY}, "rw": {clear: unix.MS_RDONLY},
	"sync": {set: unix.MS_SYNCHRONOUS}, "async": {clear: unix.MS_SYNCHRONOUS},
	"nodev": {set: unix.MS_NODEV}, "dev": {clear: unix.MS_NODEV},
	"noexec": {set: unix.MS_NOEXEC}, "exec": {clear: unix.MS_NOEXEC},
	"nosuid": {set: unix.MS_NOSUID}, "suid": {clear: unix.MS_NOSUID},
	"noatime": {set: unix.MS_NOATIME}, "atime": {clear: unix.MS_NOATIME},
	"nodiratime": {set: unix.MS_NODIRATIME}, "diratime": {clear: unix.MS_NODIRATIME},
	"relatime": {set: unix.MS_RELATIME}, "norelatime": {clear: unix.MS_RELATIME},
	"strictatime": {set: unix.MS_STRICTATIME}, "nostrictatime": {clear: unix.MS_STRICTATIME},
	"lazytime": {set: unix.MS_LAZYTIME}, "nolazytime": {clear: unix.MS_LAZYTIME},
}

func parseMountOptions(options []string) (flags uintptr, data string) {
	var rest []string
	for option := range strings.SplitSeq(strings.Join(options, ","), ",") {
		if f, found := mountFlags[option]; found {
			flags = flags&^f.clear | f.set
		} else {
			rest = append(rest, option)
		}
	}
	return flags, strings.Join(rest, ",")
}

func (m directMounter) Mount(source, target, kind string, options []string) error {
	return m.MountSensitive(source, target, kind, options, nil)
}

func (directMounter) MountSensitive(source, target, kind string, options, sensitive []string) error {
	flags, data := parseMountOptions(slices.Concat(options, sensitive))
	err := unix.Mount(source, target, kind, flags, data)
	if err == nil && flags&unix.MS_BIND != 0 && flags&unix.MS_RDONLY != 0 {
		// A bind mount becomes read-only by a remount, which must repeat the source's restrictions.
		var s unix.Statfs_t
		if err = unix.Statfs(target, &s); err == nil {
			kept := uintptr(s.Flags) & (unix.MS_NODEV | unix.MS_NOEXEC | unix.MS_NOSUID)
			err = unix.Mount("", target, "", flags|kept|unix.MS_REMOUNT, "")
		}
	}
	if err != nil {
		return fmt.Errorf("cannot mount %s at %s with options %q: %w: see the node's kernel log", source, target, options, err)
	}
	return nil
}

func (directMounter) Unmount(target string) error {
	if err := unix.Unmount(target, 0); err != nil {
		return fmt.Errorf("cannot unmount %s: %w", target, err)
	}
	return nil
}
