package main

import (
	"bytes"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"runtime"
	"syscall"
	"unsafe"

	"golang.org/x/sys/unix"
)

// run runs the tests, and asks the kernel whether they started a process.
func run(binary string, args []string) (hadChildren bool, err error) {
	// Children that the tests do not wait for become ours.
	if err := unix.Prctl(unix.PR_SET_CHILD_SUBREAPER, 1, 0, 0, 0); err != nil {
		return false, fmt.Errorf("become a subreaper: %w", err)
	}
	runtime.LockOSThread() // Pdeathsig follows the thread
	cmd := exec.Command(binary, args...)
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	quit := make(chan os.Signal, 1)
	signal.Notify(quit, syscall.SIGQUIT) // go test asks a stuck binary for its stacks
	if err := cmd.Start(); err != nil {
		return false, err
	}
	go func() { _ = cmd.Process.Signal(<-quit) }()

	for {
		pid, err := nextExit()
		if err != nil {
			return false, fmt.Errorf("wait for %s: %w", binary, err)
		}
		if pid == cmd.Process.Pid {
			break
		}
		hadChildren = true
		_, _ = unix.Wait4(pid, nil, 0, nil) // a test may be waiting for this orphan to disappear
	}
	hadChildren = hadChildren || reapedChildren(cmd.Process.Pid)
	if err := cmd.Wait(); err != nil {
		return false, err
	}
	_, err = unix.Wait4(-1, nil, unix.WNOHANG, nil)
	return hadChildren || err != unix.ECHILD, nil
}

// nextExit waits until a child has exited, and does not reap it.
func nextExit() (pid int, err error) {
	var info struct { // siginfo_t, whose si_pid unix.Siginfo hides
		_   [3]int32
		_   [0]uintptr
		pid int32
		_   unix.Siginfo
	}
	for err = unix.EINTR; err == unix.EINTR; {
		err = unix.Waitid(unix.P_ALL, 0, (*unix.Siginfo)(unsafe.Pointer(&info)), unix.WEXITED|unix.WNOWAIT, nil)
	}
	return int(info.pid), err
}

// reapedChildren reports whether a process may have waited for a child. No program starts without
// a page fault, and the kernel adds those to the parent's cminflt: see proc_pid_stat(5).
func reapedChildren(pid int) bool {
	const cminflt = 8 // counted from the field after the program's name
	stat, _ := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	fields := bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])
	countsFaults := len(fields) > cminflt && string(fields[cminflt-1]) != "0" // some sandboxes do not
	return !countsFaults || string(fields[cminflt]) != "0"
}

// startsWithoutSource reports whether initializers and TestMain succeed outside the source tree.
// They run before the log begins, so it would miss their files.
func startsWithoutSource(binary string) bool {
	cmd := exec.Command(binary, "-test.run=^$")
	cmd.Dir = filepath.Dir(binary)
	return cmd.Run() == nil
}
