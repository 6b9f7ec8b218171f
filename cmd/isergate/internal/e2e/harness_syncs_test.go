package e2e

import (
	"runtime"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// syncDelay holds up the syncs of chosen processes, through seccomp_unotify(2). Unlike slowDisk, it
// leaves their other system calls and their page faults alone.
type syncDelay struct{ length atomic.Int64 }

func (d *syncDelay) set(length time.Duration) { d.length.Store(int64(length)) }

// cover applies the delay to the processes that start launches, and to their descendants.
func (d *syncDelay) cover(t *testing.T, start func()) {
	done, returned := make(chan struct{}), false
	go func() {
		// The thread keeps its filter, so nothing else may use it. It must not exit either, which
		// would signal the children that it has started with Pdeathsig.
		runtime.LockOSThread()
		defer func() {
			close(done)
			select {}
		}()
		listener, err := interceptSyncs()
		if err != nil {
			t.Error("cannot intercept syncs:", err)
			return
		}
		go d.answer(listener)
		start()
		returned = true
	}()
	if <-done; !returned {
		t.FailNow()
	}
}

// interceptSyncs makes this thread's syncs wait for an answer on the returned descriptor.
func interceptSyncs() (uintptr, error) {
	const equals = unix.BPF_JMP | unix.BPF_JEQ | unix.BPF_K
	filter := []unix.SockFilter{
		{Code: unix.BPF_LD | unix.BPF_W | unix.BPF_ABS}, // the call's number
		{Code: equals, K: unix.SYS_FSYNC, Jt: 3},
		{Code: equals, K: unix.SYS_FDATASYNC, Jt: 2},
		{Code: equals, K: unix.SYS_MSYNC, Jt: 1},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_ALLOW},
		{Code: unix.BPF_RET, K: unix.SECCOMP_RET_USER_NOTIF},
	}
	if err := unix.Prctl(unix.PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0); err != nil {
		return 0, err
	}
	const flags = unix.SECCOMP_FILTER_FLAG_NEW_LISTENER | unix.SECCOMP_FILTER_FLAG_WAIT_KILLABLE_RECV
	program := unix.SockFprog{Len: uint16(len(filter)), Filter: &filter[0]}
	listener, _, errno := unix.Syscall(unix.SYS_SECCOMP, unix.SECCOMP_SET_MODE_FILTER, flags, uintptr(unsafe.Pointer(&program)))
	if errno != 0 {
		return 0, errno
	}
	return listener, nil
}

// answer lets each sync continue after the delay, for as long as this process runs.
func (d *syncDelay) answer(listener uintptr) {
	for {
		var call [10]uint64 // struct seccomp_notif, which begins with the ID
		_, _, errno := unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_RECV, uintptr(unsafe.Pointer(&call)))
		if errno == unix.EINTR || errno == unix.ENOENT {
			continue
		} else if errno != 0 {
			panic(errno)
		}
		reply := struct {
			id, _    uint64
			_, flags uint32
		}{id: call[0], flags: unix.SECCOMP_USER_NOTIF_FLAG_CONTINUE}
		send := func() {
			for errno := unix.EINTR; errno == unix.EINTR; { // another error means that the caller was killed
				_, _, errno = unix.Syscall(unix.SYS_IOCTL, listener, unix.SECCOMP_IOCTL_NOTIF_SEND, uintptr(unsafe.Pointer(&reply)))
			}
		}
		if length := time.Duration(d.length.Load()); length > 0 {
			time.AfterFunc(length, send)
		} else {
			send()
		}
	}
}
