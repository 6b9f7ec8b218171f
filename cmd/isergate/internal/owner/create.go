package owner

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"unsafe"

	"golang.org/x/sys/unix"
	"kernel.org/pub/linux/libs/security/libcap/psx"
)

// CreateAs makes every file that a process of root creates from now on belong to the user, until
// restore is called. It does nothing in another user's process.
//
// Only the file-system IDs change, and the process keeps its capabilities. It can therefore still
// read root's keys, listen on low ports and lock memory, and its children are root's. Unlike a chown
// at the exit, this also holds if the process is killed.
//
// A network file system may not honour the capabilities. If one of dirs would become unwritable,
// CreateAs changes nothing and returns an error.
func CreateAs(u User, dirs ...string) (restore func(), err error) {
	self := Self()
	if self.UID != 0 || u.UID == 0 {
		return func() {}, nil
	}
	header, caps := &unix.CapUserHeader{Version: unix.LINUX_CAPABILITY_VERSION_3}, new([2]unix.CapUserData)
	const needed = 1<<unix.CAP_SETUID | 1<<unix.CAP_SETGID | 1<<unix.CAP_DAC_OVERRIDE
	if unix.Capget(header, &caps[0]) != nil || caps[0].Effective&needed != needed {
		return func() {}, errors.New("the process lacks CAP_SETUID, CAP_SETGID or CAP_DAC_OVERRIDE")
	}
	// These calls affect one thread each. psx repeats them on all, with and without cgo.
	become := func(u User) error {
		_, _, _ = psx.Syscall3(unix.SYS_SETFSGID, uintptr(u.GID), 0, 0) // they report no errors
		_, _, _ = psx.Syscall3(unix.SYS_SETFSUID, uintptr(u.UID), 0, 0)
		if now, _ := unix.SetfsuidRetUid(-1); now != u.UID {
			return errors.New("the kernel has refused setfsuid")
		}
		// setfsuid has switched the capabilities for files off.
		if _, _, errno := psx.Syscall3(unix.SYS_CAPSET, uintptr(unsafe.Pointer(header)), uintptr(unsafe.Pointer(caps)), 0); errno != 0 {
			return os.NewSyscallError("capset", errno)
		}
		return nil
	}
	restore = func() { _ = become(self) } // root may always return to its own IDs
	denied := func(dir string) bool { return unix.Faccessat(unix.AT_FDCWD, dir, unix.W_OK, unix.AT_EACCESS) != nil }
	dirs = slices.DeleteFunc(slices.Clone(dirs), denied)
	err = become(u)
	if i := slices.IndexFunc(dirs, denied); err == nil && i >= 0 {
		err = fmt.Errorf("that user cannot write to %s", dirs[i])
	}
	if err != nil {
		restore()
		return func() {}, err
	}
	return restore, nil
}
