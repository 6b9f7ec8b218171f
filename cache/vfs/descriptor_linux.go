package vfs

import (
	"errors"
	"io/fs"
	"os"
)

// SystemFile is a File of the operating system, without a wrapper.
type SystemFile interface {
	Control(do func(fd int) error) error
}

var _ SystemFile = (*osFile)(nil)

// Control calls do with the file's descriptor, which stays open until do returns. It turns an
// *os.SyscallError into the error that the file's own methods would return. Control is no part of
// File, so a wrapper that injects faults cannot be bypassed.
func (f *osFile) Control(do func(fd int) error) error {
	f.mu.RLock()
	defer f.mu.RUnlock()
	if f.closed {
		return f.fault("control", fs.ErrClosed)
	}
	err := do(f.fd)
	if failed, ok := errors.AsType[*os.SyscallError](err); ok {
		return f.fault(failed.Syscall, failed.Err)
	}
	return err
}
