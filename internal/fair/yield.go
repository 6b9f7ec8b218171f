package fair

import (
	"os"
	"runtime"
	"syscall"
	"time"
)

// quantum is how long background work runs before it lets commands in.
const quantum = 200 * time.Microsecond

// Yielder makes a long computation give way to commands. Without it, Go lets a goroutine run for 10 ms,
// and does not poll the network meanwhile if no processor is idle. The zero value is ready for use by
// one goroutine.
type Yielder struct{ since time.Time }

// Step is called between pieces of work, with no lock held that a command needs.
func (y *Yielder) Step() {
	now := time.Now()
	switch {
	case y.since.IsZero():
		y.since = now
	case now.Sub(y.since) >= quantum:
		yields.Add(1)
		yield()
		y.since = time.Now()
	}
}

// yield returns after the runtime has polled the network. runtime.Gosched would resume the caller
// first, so it waits for a pipe of its own instead.
func yield() {
	p := <-pipes // if all are in use, this also waits for a poll
	if p == nil {
		p = newPipe()
	}
	if p == nil {
		runtime.Gosched() // no descriptors are left
	} else {
		p.sent = false
		_ = p.read.Read(p.echo) // it fails only on a closed file
	}
	pipes <- p
}

type pipe struct {
	read syscall.RawConn
	echo func(fd uintptr) (done bool)
	sent bool
}

// pipes has a fixed number of slots, so that many yielding goroutines cannot use up the descriptors.
// A slot is nil until its first use.
var pipes = func() chan *pipe {
	slots := make(chan *pipe, max(4, runtime.NumCPU()))
	for range cap(slots) {
		slots <- nil
	}
	return slots
}()

func newPipe() *pipe {
	r, w, err := os.Pipe()
	if err != nil {
		return nil
	}
	p, b := new(pipe), make([]byte, 1)
	if p.read, err = r.SyscallConn(); err != nil {
		return nil
	}
	p.echo = func(fd uintptr) bool {
		if p.sent {
			_, _ = syscall.Read(int(fd), b) // a byte that is left does no harm
			return true
		}
		p.sent = true
		_, err := w.Write(b)
		return err != nil
	}
	return p
}
