package host

import (
	"context"
	"fmt"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// Supervisor is what started this process, if it speaks sd_notify(3). The zero
// value is none.
type Supervisor struct {
	socket   string
	Watchdog time.Duration // how often a sign of life is due; 0: never
}

// NewSupervisor reads NOTIFY_SOCKET and WATCHDOG_USEC as sd_notify(3) and
// sd_watchdog_enabled(3) describe them.
func NewSupervisor(getenv func(string) string) Supervisor {
	s := Supervisor{socket: getenv("NOTIFY_SOCKET")}
	if pid := getenv("WATCHDOG_PID"); pid != "" && pid != strconv.Itoa(os.Getpid()) {
		return s
	}
	if usec, err := strconv.ParseInt(getenv("WATCHDOG_USEC"), 10, 64); err == nil && usec > 0 && usec < 1<<40 {
		s.Watchdog = time.Duration(usec) * time.Microsecond
	}
	return s
}

// notifyTimeout bounds one message: a manager that does not read must not hold the node up.
const notifyTimeout = time.Second

// Notify sends one state. Without a supervisor it does nothing.
func (s Supervisor) Notify(state string) error {
	if s.socket == "" {
		return nil
	}
	// A leading @ is the abstract name space, which package net understands.
	c, err := net.DialUnix("unixgram", nil, &net.UnixAddr{Name: s.socket, Net: "unixgram"})
	if err != nil {
		return fmt.Errorf("service manager: %w", err)
	}
	defer c.Close()
	if err := c.SetWriteDeadline(time.Now().Add(notifyTimeout)); err != nil {
		return fmt.Errorf("service manager: %w", err)
	}
	if _, err := c.Write([]byte(state)); err != nil {
		return fmt.Errorf("service manager: %w", err)
	}
	return nil
}

// RetryReady repeats READY=1 until it is delivered or ctx ends. A manager that was too busy for the
// first message would otherwise kill a serving node when the start times out.
func (s Supervisor) RetryReady(ctx context.Context) {
	for backoff.Sleep(ctx, notifyTimeout) == nil && s.Notify("READY=1") != nil {
	}
}

// KeepAlive sends signs of life until ctx ends, as long as alive says so.
func (s Supervisor) KeepAlive(ctx context.Context, alive func() bool) {
	if s.socket == "" || s.Watchdog == 0 {
		return
	}
	tick := time.NewTicker(s.Watchdog / 3)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			if alive() {
				_ = s.Notify("WATCHDOG=1")
			}
		}
	}
}

// extendEvery is how often a start asks for more time, and extendBy for how much.
const (
	extendEvery = 10 * time.Second
	extendBy    = time.Minute
)

// Starting extends the start timeout until done is called: killing a long journal replay would only
// restart it. It also feeds the watchdog, which stays armed when a node restarts within its process.
func (s Supervisor) Starting() (done func()) {
	every := extendEvery
	if s.Watchdog > 0 {
		every = min(every, s.Watchdog/3)
	}
	message := fmt.Sprintf("EXTEND_TIMEOUT_USEC=%d\nWATCHDOG=1", extendBy.Microseconds())
	_ = s.Notify(message)
	stop := make(chan struct{})
	go func() {
		for {
			select {
			case <-stop:
				return
			case <-time.After(every):
				_ = s.Notify(message)
			}
		}
	}()
	return func() { stop <- struct{}{} }
}
