package aio

import (
	"errors"
	"os"
	"unsafe"

	"golang.org/x/sys/unix"
)

// This file makes the system calls of Linux's native AIO. They are ordinary calls, so one that waits for
// a stalled disk stops only its own thread.

// iocb is struct iocb of linux/aio_abi.h. Its fields aio_key and aio_rw_flags, whose order depends on the
// byte order, stay zero.
type iocb struct {
	data             uint64
	_                [2]uint32
	opcode, _        uint16
	fd               uint32
	buf, bytes       uint64
	offset           int64
	_                uint64
	flags, signalsFD uint32
}

// event is struct io_event.
type event struct {
	data, _   uint64
	result, _ int64
}

const (
	opcodeRead  = 0 // IOCB_CMD_PREAD
	flagSignals = 1 // IOCB_FLAG_RESFD
)

// kernel is a context of native AIO, and the eventfd that its completions signal.
type kernel struct {
	context   uintptr
	signals   *os.File
	signalsFD uint32
}

func openKernel(depth uintptr) (*kernel, error) {
	fd, err := unix.Eventfd(0, unix.EFD_NONBLOCK|unix.EFD_CLOEXEC)
	if err != nil {
		return nil, os.NewSyscallError("eventfd", err)
	}
	k := &kernel{signals: os.NewFile(uintptr(fd), "aio completions"), signalsFD: uint32(fd)}
	if _, _, errno := unix.Syscall(unix.SYS_IO_SETUP, depth, uintptr(unsafe.Pointer(&k.context)), 0); errno != 0 {
		return nil, errors.Join(os.NewSyscallError("io_setup", errno), k.signals.Close())
	}
	return k, nil
}

// read describes a read into p, which the caller keeps alive. Its event has the given data.
func (k *kernel) read(data uint64, fd int, p []byte, offset int64) iocb {
	return iocb{
		data: data, opcode: opcodeRead, fd: uint32(fd), buf: uint64(uintptr(unsafe.Pointer(&p[0]))), bytes: uint64(len(p)), offset: offset,
		flags: flagSignals, signalsFD: k.signalsFD,
	}
}

// submit returns how many reads, from the first on, the kernel has accepted.
func (k *kernel) submit(batch []*iocb) int {
	n, _, errno := unix.Syscall(unix.SYS_IO_SUBMIT, k.context, uintptr(len(batch)), uintptr(unsafe.Pointer(&batch[0])))
	if errno != 0 {
		return 0
	}
	return int(n)
}

// completions calls done for each completion, until close. It waits in Go's poller, which reports every
// signal as an edge, so the eventfd's counter need not be read.
func (k *kernel) completions(done func([]event)) {
	events := make([]event, depth)
	var now unix.Timespec
	poller, _ := k.signals.SyscallConn() // fails only for a nil file
	_ = poller.Read(func(uintptr) bool { // fails once the file is closed
		for {
			n, _, errno := unix.Syscall6(unix.SYS_IO_GETEVENTS, k.context, 0, depth, uintptr(unsafe.Pointer(&events[0])), uintptr(unsafe.Pointer(&now)), 0)
			if errno == 0 {
				done(events[:n])
			}
			if errno != unix.EINTR {
				return false
			}
		}
	})
}

// close needs all reads to be complete.
func (k *kernel) close() {
	_ = k.signals.Close()                                        // nothing was written to it
	_, _, _ = unix.Syscall(unix.SYS_IO_DESTROY, k.context, 0, 0) // fails only for an invalid context
}

// Suits reports whether direct reads are asynchronous on the file system of a directory. Others refuse
// them, buffer them, or complete them within the submit.
func Suits(dir string) bool {
	var fs unix.Statfs_t
	return unix.Statfs(dir, &fs) == nil && (fs.Type == unix.EXT4_SUPER_MAGIC || fs.Type == unix.XFS_SUPER_MAGIC)
}
