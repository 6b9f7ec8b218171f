package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// launcher starts programs that die with this process, in whatever way it ends. The kernel sends the
// signal for that when the thread that started the program ends, so one thread, which lives as long as
// the launcher, starts them all.
type launcher struct {
	starts  chan func()
	stopped chan struct{}
	// prepare, if it is set, runs on that thread before each start. The program inherits the thread's
	// namespaces and cores.
	prepare func(name string, cmd *exec.Cmd) error

	mu      sync.Mutex
	running map[*process]bool // guarded by mu
}

func newLauncher() *launcher {
	l := &launcher{starts: make(chan func()), stopped: make(chan struct{}), running: map[*process]bool{}}
	go func() {
		runtime.LockOSThread() // never unlocked: the thread ends with the goroutine
		defer close(l.stopped)
		for start := range l.starts {
			start()
		}
	}()
	return l
}

// onThread runs f on the thread that starts the programs.
func (l *launcher) onThread(f func() error) error {
	result := make(chan error)
	l.starts <- func() { result <- f() }
	return <-result
}

// dial connects to an IP address in the programs' network namespace.
func (l *launcher) dial(ctx context.Context, network, address string) (conn net.Conn, err error) {
	err = l.onThread(func() (err error) {
		conn, err = new(net.Dialer).DialContext(ctx, network, address)
		return err
	})
	return conn, err
}

// close kills what still runs. Nothing may be started afterwards.
func (l *launcher) close() {
	l.mu.Lock()
	left := make([]*process, 0, len(l.running))
	for p := range l.running {
		left = append(left, p)
	}
	l.mu.Unlock()
	for _, p := range left {
		p.kill()
	}
	close(l.starts)
	<-l.stopped
}

// process is a program that a launcher started.
type process struct {
	name string
	cmd  *exec.Cmd
	log  *os.File      // nil if its output goes elsewhere
	done chan struct{} // closed when it has ended
	err  error         // its end, valid once done is closed
}

// start runs cmd. Without a Stdout of its own its output goes to the file name.log in dir.
func (l *launcher) start(name, dir string, cmd *exec.Cmd) (*process, error) {
	p := &process{name: name, cmd: cmd, done: make(chan struct{})}
	if cmd.Stdout == nil {
		log, err := os.OpenFile(filepath.Join(dir, name+".log"), os.O_CREATE|os.O_RDWR|os.O_APPEND, 0o600)
		if err != nil {
			return nil, err
		}
		p.log, cmd.Stdout, cmd.Stderr = log, log, log
	}
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	err := l.onThread(func() error {
		if l.prepare != nil {
			if err := l.prepare(name, cmd); err != nil {
				return err
			}
		}
		return cmd.Start()
	})
	if err != nil {
		if p.log != nil {
			p.log.Close()
		}
		return nil, fmt.Errorf("start %s: %w", name, err)
	}
	l.mu.Lock()
	l.running[p] = true
	l.mu.Unlock()
	go func() {
		p.err = cmd.Wait()
		l.mu.Lock()
		delete(l.running, p)
		l.mu.Unlock()
		close(p.done)
	}()
	return p, nil
}

// kill ends the process at once and waits for that. It may be called twice.
func (p *process) kill() {
	_ = p.cmd.Process.Kill()
	<-p.done
	if p.log != nil {
		p.log.Close()
	}
}

// ended is an error once the process is gone.
func (p *process) ended() error {
	select {
	case <-p.done:
		return fmt.Errorf("%s ended: %v: %s", p.name, p.err, p.tail())
	default:
		return nil
	}
}

// tail returns the end of the output on one line.
func (p *process) tail() string {
	if p.log == nil {
		return ""
	}
	text, _ := os.ReadFile(p.log.Name())
	return strings.Join(strings.Fields(string(text[max(0, len(text)-1000):])), " ")
}

// io returns a counter of /proc/PID/io, or 0 if the kernel does not keep it.
func (p *process) io(counter string) (n float64) {
	text, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", p.cmd.Process.Pid))
	_, rest, _ := strings.Cut(string(text), "\n"+counter+":")
	_, _ = fmt.Sscan(rest, &n)
	return n
}

// cpu returns the CPU time of all threads of the process, from its clock (clock_getcpuclockid(3)).
func (p *process) cpu() (time.Duration, error) {
	const sched = 2
	var ts unix.Timespec
	if err := unix.ClockGettime(int32(^p.cmd.Process.Pid<<3|sched), &ts); err != nil {
		return 0, fmt.Errorf("CPU time of %s: %w", p.name, err)
	}
	return time.Duration(ts.Nano()), nil
}
