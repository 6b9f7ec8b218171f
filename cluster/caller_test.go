package cluster

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/network/simnet"
)

// lateServer returns a caller whose peer answers after a delay, and the number of its dials.
func lateServer(t *testing.T, delay time.Duration) (*caller, *atomic.Int32) {
	host := simnet.New(t).NewInterface()
	l, err := host.Listen("tcp", host.Address(simnet.ClusterPort))
	if err != nil {
		t.Fatal(err)
	}
	server := &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case <-time.After(delay):
			reply(w, true)
		case <-r.Context().Done():
		}
	})}
	go func() { _ = server.Serve(l) }()
	t.Cleanup(func() { server.Close() })
	dials := new(atomic.Int32)
	c := newCaller(t.Context(), func(ctx context.Context, _ uuid.UUID) (net.Conn, error) {
		dials.Add(1)
		return host.DialContext(ctx, "tcp", l.Addr().String())
	})
	return &c, dials
}

func TestTimeoutKeepsItsConnection(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		c, dials := lateServer(t, 150*time.Millisecond)
		var answered bool
		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			if err := c.post(ctx, uuid.Nil, "/", nil, &answered); !errors.Is(err, context.DeadlineExceeded) {
				t.Fatalf("got %v, want a timeout", err)
			}
			cancel()
		}
		time.Sleep(time.Second)
		if answered || dials.Load() != 2 {
			t.Errorf("100 timeouts took %d connections, want 2; a late answer was decoded: %t", dials.Load(), answered)
		}
	})
}

func TestUnansweredRequestEnds(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		c, dials := lateServer(t, callTimeout+time.Second)
		for range 2 {
			ctx, cancel := context.WithTimeout(t.Context(), 100*time.Millisecond)
			_ = c.post(ctx, uuid.Nil, "/", nil, new(bool))
			cancel()
			time.Sleep(2 * callTimeout)
		}
		if dials.Load() != 2 {
			t.Error("the connection was kept beyond callTimeout")
		}
	})
}

// Slow syncs make the nodes compare their disks, and one node then gets each answer late.
func TestLateAnswersOpenNoConnections(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		late := without(f.nodes, f.leader(f.nodes...))[0]
		f.slowDown(heartbeat/2, f.nodes...)
		f.hosts[late.n].Delay.Store(int64(heartbeat * 5 / 8))
		time.Sleep(5 * time.Second)
		before := f.dials.Load()
		time.Sleep(20 * time.Second)
		if opened := f.dials.Load() - before; opened > 6 {
			t.Errorf("%d connections were opened in 20 s", opened)
		}
	})
}
