package sitetest

import (
	"errors"
	"fmt"
	"os/exec"
	"syscall"
	"time"
)

// patience limits each wait for a gateway.
const patience = 90 * time.Second

// ErrHung reports a process that did not end in time. It was made to log its stacks and exit.
var ErrHung = errors.New("the gateway did not stop: see the stacks in its log")

// Process is a gateway in another process.
type Process struct {
	*exec.Cmd
	exited chan struct{}
	err    error // valid once exited is closed
}

// Launch starts a command. The caller must end it.
func Launch(cmd *exec.Cmd) (*Process, error) {
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	p := &Process{Cmd: cmd, exited: make(chan struct{})}
	go func() {
		p.err = cmd.Wait()
		close(p.exited)
	}()
	return p, nil
}

// Exited reports whether the process has ended.
func (p *Process) Exited() bool {
	select {
	case <-p.exited:
		return true
	default:
		return false
	}
}

// Wait waits for the process to end, and returns an error unless its exit code is 0.
func (p *Process) Wait() error {
	watchdog := p.watchdog()
	if <-p.exited; !watchdog.Stop() {
		return ErrHung
	}
	return p.err
}

func (p *Process) watchdog() *time.Timer {
	return time.AfterFunc(patience, func() {
		_ = p.Process.Signal(syscall.SIGQUIT)
		_ = p.Process.Signal(syscall.SIGCONT)
	})
}

// Stop sends SIGTERM and waits. It returns an error unless the process ran until now and stopped cleanly.
func (p *Process) Stop() error {
	if err := p.Process.Signal(syscall.SIGTERM); err != nil {
		return fmt.Errorf("%w: %v", err, p.Wait())
	}
	return p.Wait()
}

// Kill sends SIGKILL and waits. It returns an error if the process had ended in another way.
func (p *Process) Kill() error {
	_ = p.Process.Kill()
	<-p.exited
	if p.ProcessState.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
		return fmt.Errorf("the gateway had already ended: %v", p.ProcessState)
	}
	return nil
}
