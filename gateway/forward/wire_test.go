package forward

import (
	"net"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/iser/scsi"
)

type countingConn struct {
	net.Conn
	writes, bytes int
}

func (*countingConn) SetWriteDeadline(time.Time) error { return nil }

func (c *countingConn) Write(p []byte) (int, error) {
	c.writes++
	c.bytes += len(p)
	return len(p), nil
}

func TestConcurrentFramesLeaveTogether(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so that a yield runs the other senders
	const senders = 256
	c := new(countingConn)
	w := newWire(c)
	w.inFlight.Store(senders)
	var wg sync.WaitGroup
	for range senders {
		wg.Go(func() {
			if err := w.send(header{kind: take}); err != nil {
				t.Error(err)
			}
		})
	}
	wg.Wait()
	if c.bytes != senders*headerBytes || c.writes > senders/2 {
		t.Errorf("%d of %d frames left, in %d writes", c.bytes/headerBytes, senders, c.writes)
	}
}

func TestSenseOutlivesItsFrame(t *testing.T) {
	frame := appendResult(nil, &scsi.Result{Sense: []byte("sense")})
	r, _, err := decodeResult(header{}, frame)
	if clear(frame); err != nil || string(r.Sense) != "sense" {
		t.Errorf("%q, %v", r.Sense, err)
	}
}
