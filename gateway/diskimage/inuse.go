package diskimage

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
)

// ErrInUse marks an image that another program is using, so that its content is not settled.
var ErrInUse = errors.New("the image is in use")

// QEMU announces its use of an image with shared locks on single bytes.
const (
	lockWriting   = 101 // the holder writes
	lockNoWriters = 201 // the holder tolerates no writer
)

// claim fails if f is being written, and keeps QEMU from writing it until o is closed.
func (o *opener) claim(f *os.File, info fs.FileInfo) error {
	// A file system without locks fails with another error, and QEMU has none there either.
	err := unix.FcntlFlock(f.Fd(), unix.F_OFD_SETLK, &unix.Flock_t{Type: unix.F_RDLCK, Start: lockNoWriters, Len: 1})
	reason := otherUser(f, info)
	if errors.Is(err, unix.EAGAIN) || locked(f, lockWriting, 1) {
		reason = "another process has locked it for writing: stop the guest first"
	} else if info.Mode()&fs.ModeDevice != 0 {
		exclusive, err := os.OpenFile(descriptorPath(f), os.O_RDONLY|os.O_EXCL, 0)
		if err == nil {
			o.closers = append(o.closers, exclusive)
		} else if errors.Is(err, unix.EBUSY) {
			reason = "the device is mounted, or part of another device: unmount or deactivate it first"
		}
	}
	if reason != "" {
		return fmt.Errorf("%w: %s, or accept an inconsistent copy with --allow-in-use", ErrInUse, reason)
	}
	if info.Mode().IsRegular() {
		o.claimed = append(o.claimed, claimed{f, info})
	}
	return nil
}

type claimed struct {
	file *os.File
	was  fs.FileInfo
}

// checkUnchanged notices the writers that take no lock, such as a download.
func (o *opener) checkUnchanged() error {
	for _, c := range o.claimed {
		now, err := c.file.Stat()
		if err != nil {
			return err
		}
		if !sameSizeAndTime(now, c.was) {
			return fmt.Errorf("%w: %q changed during the import: stop what writes it, or accept an inconsistent copy with --allow-in-use", ErrInUse, c.file.Name())
		}
	}
	return nil
}

func sameSizeAndTime(a, b fs.FileInfo) bool {
	return a.Size() == b.Size() && a.ModTime().Equal(b.ModTime())
}

// checkReplaceable fails if a guest has the file open, even only as a backing file.
func checkReplaceable(path string) error {
	f, err := os.OpenFile(path, os.O_RDONLY|unix.O_NONBLOCK, 0)
	if err != nil {
		return nil // there is nothing to replace, or no way to tell
	}
	defer f.Close()
	info, err := f.Stat()
	if err != nil {
		return err
	}
	reason := otherUser(f, info)
	if locked(f, 0, 0) {
		reason = "another process has locked it: stop the guest first"
	}
	if reason != "" {
		return fmt.Errorf("cannot replace %q: %w: %s, or choose another name", path, ErrInUse, reason)
	}
	return nil
}

// locked reports whether another process holds a lock in a range. A length of 0 has no end.
func locked(f *os.File, start, length int64) bool {
	lock := unix.Flock_t{Type: unix.F_WRLCK, Start: start, Len: length}
	return unix.FcntlFlock(f.Fd(), unix.F_OFD_GETLK, &lock) == nil && lock.Type != unix.F_UNLCK
}

// otherUser describes a user of the file that takes no byte-range lock, if there is one.
func otherUser(f *os.File, info fs.FileInfo) string {
	if entries, _ := os.ReadDir(f.Name() + ".lck"); len(entries) > 0 {
		return fmt.Sprintf("VMware has locked it with %q: stop the guest first", f.Name()+".lck")
	}
	loops, _ := filepath.Glob("/sys/block/loop*") // the pattern is valid
	for _, loop := range loops {
		name, _ := os.ReadFile(loop + "/loop/backing_file") // missing while the device is free
		if backing, err := os.Stat(strings.TrimSuffix(string(name), "\n")); err == nil && os.SameFile(info, backing) {
			if readOnly, _ := os.ReadFile(loop + "/ro"); string(readOnly) != "1\n" {
				return fmt.Sprintf("it is attached to /dev/%s: unmount and detach that first", filepath.Base(loop))
			}
		}
	}
	return ""
}

// descriptorPath names an open file for this process.
func descriptorPath(f *os.File) string { return fmt.Sprintf("/proc/self/fd/%d", f.Fd()) }
