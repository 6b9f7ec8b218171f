package demo

import (
	"bytes"
	"context"
	"crypto/rand"
	"fmt"
	"math"
	mathrand "math/rand/v2"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	mib     = 1 << 20
	diskMiB = 32
	block   = 4096
	sector  = 512
)

// disk is the host's view of its volume. Commands wait through a failover.
type disk interface {
	Read(ctx context.Context, lba uint64, p []byte) error
	Write(ctx context.Context, lba uint64, p []byte, fua bool) error
	Close()
}

// host stands in for a server. It sends one command at a time, and keeps what its disk must contain.
type host struct {
	mu   sync.Mutex
	want []byte
	disk disk // nil while logged out
	busy bool // the load runs

	lastWrite int                   // offset of the load's latest write, which a failure may have cut off
	failure   atomic.Pointer[error] // of the load, until resume
}

func newHost() *host { return &host{want: make([]byte, diskMiB*mib)} }

// setBusy starts or stops the load. It waits for the command in flight.
func (h *host) setBusy(busy bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.busy = busy
}

// work runs the load until ctx ends, a command fails or a read is wrong.
func (h *host) work(ctx context.Context) error {
	for start := time.Now(); ; {
		rate := 10 + 4*math.Sin(time.Since(start).Minutes()/2) // it varies, so that the charts move
		if err := backoff.Sleep(ctx, time.Duration(float64(time.Second)/rate)); err != nil {
			return err
		}
		if err := h.commit(ctx); err != nil {
			return err
		}
	}
}

// failed returns why the load has stopped, or nil. It does not wait for the command in flight.
func (h *host) failed() error {
	if err := h.failure.Load(); err != nil {
		return *err
	}
	return nil
}

// resume restarts the load on a disk that was taken away. It accepts any content of a reverted one.
func (h *host) resume(ctx context.Context, reverted bool) (err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if reverted {
		for at := 0; at < len(h.want) && err == nil; at += mib {
			err = h.disk.Read(ctx, uint64(at)/sector, h.want[at:at+mib])
		}
	} else {
		err = h.write(ctx, h.lastWrite, h.want[h.lastWrite:][:block])
	}
	if err == nil {
		err = h.check(ctx, 0, len(h.want))
	}
	if h.busy = err == nil; h.busy {
		h.failure.Store(nil)
	}
	return err
}

// commit writes a random block and checks three, unless the load is stopped.
func (h *host) commit(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if !h.busy {
		return nil
	}
	anywhere := func() int { return mathrand.IntN(len(h.want)/block) * block }
	h.lastWrite = anywhere()
	err := h.write(ctx, h.lastWrite, h.want[h.lastWrite:][:block])
	for i := 0; i < 3 && err == nil; i++ {
		err = h.check(ctx, anywhere(), block)
	}
	if err != nil {
		h.failure.Store(&err)
	}
	return err
}

// fill writes the whole disk.
func (h *host) fill(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.write(ctx, 0, h.want)
}

// damage overwrites the start of the disk but still expects the former content. It returns how many
// blocks then read back wrong.
func (h *host) damage(ctx context.Context, mibs int) (int, error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.write(ctx, 0, make([]byte, mibs*mib)); err != nil {
		return 0, err
	}
	return h.countWrong(ctx, 0, len(h.want))
}

// verify checks the whole disk.
func (h *host) verify(ctx context.Context) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	return h.check(ctx, 0, len(h.want))
}

// write fills p with new data that compresses to half its size, and writes it at an offset.
func (h *host) write(ctx context.Context, offset int, p []byte) error {
	for at := 0; at < len(p); at += block {
		rand.Read(p[at : at+block/2])
	}
	for at := 0; at < len(p); at += mib {
		if err := h.disk.Write(ctx, uint64(offset+at)/sector, p[at:min(at+mib, len(p))], false); err != nil {
			return fmt.Errorf("the host cannot write to its disk: %w", err)
		}
	}
	return nil
}

func (h *host) check(ctx context.Context, offset, length int) error {
	wrong, err := h.countWrong(ctx, offset, length)
	if wrong > 0 {
		return fmt.Errorf("wrong data: %d of the %d blocks from byte %d differ from what the host wrote", wrong, length/block, offset)
	}
	return err
}

func (h *host) countWrong(ctx context.Context, offset, length int) (wrong int, err error) {
	got := make([]byte, min(length, mib))
	for at := offset; at < offset+length; at += len(got) {
		if err := h.disk.Read(ctx, uint64(at)/sector, got); err != nil {
			return wrong, fmt.Errorf("the host cannot read its disk: %w", err)
		}
		for b := 0; b < len(got); b += block {
			if !bytes.Equal(got[b:][:block], h.want[at+b:][:block]) {
				wrong++
			}
		}
	}
	return wrong, nil
}
