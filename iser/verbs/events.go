//go:build verbs && cgo

package verbs

// #include "shim.h"
import "C"

import (
	"context"
	"errors"
	"os"
	"runtime"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/rdma"
)

// openPolled makes fd non-blocking, and gives a duplicate of it to Go's poller.
func openPolled(fd C.int) (*os.File, syscall.RawConn, error) {
	if err := unix.SetNonblock(int(fd), true); err != nil {
		return nil, nil, err
	}
	dup, err := unix.FcntlInt(uintptr(fd), unix.F_DUPFD_CLOEXEC, 0)
	if err != nil {
		return nil, nil, err
	}
	file := os.NewFile(uintptr(dup), "verbs events")
	raw, err := file.SyscallConn()
	if err == nil {
		err = file.SetReadDeadline(time.Time{}) // fails unless the poller has accepted the descriptor
	}
	if err != nil {
		return nil, nil, errors.Join(err, file.Close())
	}
	return file, raw, nil
}

// onReadable has Go's poller call f whenever more can be read from fd. When stop has returned, f is
// not running and fd may be closed.
func onReadable(fd C.int, f func()) (stop func(), err error) {
	file, raw, err := openPolled(fd)
	if err != nil {
		return nil, err
	}
	var reader sync.WaitGroup
	reader.Go(func() { _ = raw.Read(func(uintptr) bool { f(); return false }) })
	return func() { file.Close(); reader.Wait() }, nil
}

// yieldAfter is how many completions a waiter takes without sleeping before it yields, once.
//
// The thread that leaves the poller with an event runs the waiter, and the runtime starts no other
// in its place. While that waiter stays busy, the events of all other connections would go unseen
// for up to 10 ms. A yield wakes an idle thread, which takes over the poller.
const yieldAfter = 4

// channelWaiter lets the callers of Wait sleep on a completion channel in Go's poller. An event then
// resumes the caller directly, on the thread that saw it.
type channelWaiter struct {
	file *os.File
	raw  syscall.RawConn
	take func(wc []rdma.WC) (int, error) // arms the queue if it finds no completion
	turn chan struct{}                   // holds a token while a caller waits

	// The fields below belong to the caller that has the turn.
	try     func(uintptr) bool // attempt, bound once to spare an allocation for each wait
	into    []rdma.WC
	n       int
	err     error
	awake   int             // completions since the last sleep
	watched <-chan struct{} // the Done channel of the context that interrupts waits
	unwatch func() bool
}

func newChannelWaiter(fd C.int, take func([]rdma.WC) (int, error)) (*channelWaiter, error) {
	file, raw, err := openPolled(fd)
	if err != nil {
		return nil, err
	}
	w := &channelWaiter{file: file, raw: raw, take: take, turn: make(chan struct{}, 1), unwatch: func() bool { return false }}
	w.try = w.attempt
	return w, nil
}

// wait returns completions, or neither completions nor an error once ctx has ended.
func (w *channelWaiter) wait(ctx context.Context, wc []rdma.WC) (int, error) {
	if !w.enter(ctx) {
		return 0, nil
	}
	defer func() { <-w.turn }()
	w.watch(ctx)
	for w.into = wc; ctx.Err() == nil; {
		err := w.raw.Read(w.try)
		if err == nil {
			if w.turnsBusy(w.n) {
				runtime.Gosched()
			}
			return w.n, w.err
		}
		if !errors.Is(err, os.ErrDeadlineExceeded) {
			return 0, rdma.ErrClosed
		}
		// The reason for an interrupt is checked after this reset, so none is lost.
		_ = w.file.SetReadDeadline(time.Time{}) // if the file is closed, Read says so
	}
	return 0, nil
}

// enter takes the turn, unless ctx ends first.
func (w *channelWaiter) enter(ctx context.Context) bool {
	select {
	case w.turn <- struct{}{}:
		return true
	default:
	}
	select {
	case w.turn <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

// watch has the end of ctx interrupt the wait. A connection passes the same context every time, so
// the registration is kept.
func (w *channelWaiter) watch(ctx context.Context) {
	if done := ctx.Done(); done != w.watched {
		w.unwatch()
		w.watched, w.unwatch = done, context.AfterFunc(ctx, w.interrupt)
	}
}

// attempt reports whether the wait is over. Otherwise the caller sleeps until the next event.
func (w *channelWaiter) attempt(uintptr) bool {
	w.n, w.err = w.take(w.into)
	if w.n == 0 {
		w.awake = 0
	}
	return w.n > 0 || w.err != nil
}

// turnsBusy counts n completions, and reports whether they make the waiter a busy one. Those that
// ended a sleep do not suffice, because no more may follow.
func (w *channelWaiter) turnsBusy(n int) bool {
	if w.awake >= yieldAfter {
		return false
	}
	if w.awake == 0 {
		n = min(n, yieldAfter-1)
	}
	w.awake += n
	return w.awake >= yieldAfter
}

// interrupt makes the current or the next wait look again. It does not block.
func (w *channelWaiter) interrupt() {
	_ = w.file.SetReadDeadline(time.Unix(1, 0)) // a closed file has no waiter
}

// close ends all waits, and returns when they have. The caller must hold no lock that take needs.
func (w *channelWaiter) close() {
	_ = w.file.Close() // fails only if it is closed already
	w.turn <- struct{}{}
	w.unwatch()
	<-w.turn
}
