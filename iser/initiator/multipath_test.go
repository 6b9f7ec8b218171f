package initiator

import (
	"bytes"
	"context"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/iser/initiator/internal/target"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/iser/scsi/scsitest"
)

// notReady is NOT READY with additional sense 04h.
func notReady(ascq uint8) error { return &scsi.SenseError{Key: scsi.NotReady, ASC: 0x04, ASCQ: ascq} }

// pair is two nodes that know each other's portals, each with a medium of its own: what is where tells who was written to.
type pair struct {
	nodes [2]*target.Server
	owner atomic.Int32 // who serves the unit
	moved atomic.Int32 // what the other one says of itself: an additional sense code qualifier
}

func newPair(t *testing.T) *pair {
	p := &pair{}
	p.moved.Store(0x0b)
	for i := range p.nodes {
		p.nodes[i] = target.StartNode(t, uint16(i+1), func(context.Context, scsitest.Op, scsi.Extent) error {
			if p.owner.Load() == int32(i) {
				return nil
			}
			return notReady(uint8(p.moved.Load()))
		}, 1024, 512)
	}
	for i, n := range p.nodes {
		other := p.nodes[1-i]
		n.Target.SetOthers([]iscsi.Portal{{Advertise: other.Portal, Group: uint16(2 - i)}})
	}
	return p
}

func dialMultipath(t *testing.T, o Options) *Multipath {
	t.Helper()
	m, err := DialMultipath(testContext(t), o, target.LUN)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(m.Close)
	return m
}

// The unit moves from node to node: commands follow it, whatever a node says that it left, and begin at any of them.
func TestMultipathFollows(t *testing.T) {
	p := newPair(t)
	p.owner.Store(1)
	m := dialMultipath(t, Options{Portal: p.nodes[0].Portal, InitiatorName: testInitiator, TargetName: target.Name})
	ctx := testContext(t)
	for round, moved := range []int32{0x0b, 0x0c, 0x0b} {
		owner := (round + 1) % 2
		p.moved.Store(moved)
		p.owner.Store(int32(owner))
		var wg sync.WaitGroup
		for w := range 8 {
			wg.Go(func() {
				block := bytes.Repeat([]byte{byte(round*8 + w + 1)}, 512)
				got := make([]byte, 512)
				if err := errors.Join(m.Write(ctx, uint64(w), block, false), m.Read(ctx, uint64(w), got), m.Flush(ctx)); err != nil || !bytes.Equal(got, block) {
					t.Errorf("%v, read back %x", err, got[0])
				}
				if at := p.nodes[owner].Medium.Bytes()[512*w:][:512]; !bytes.Equal(at, block) {
					t.Errorf("round %d: the owner has %x", round, at[0])
				}
			})
		}
		wg.Wait()
		if got, want := m.Portal(), p.nodes[owner].Portal; got != want {
			t.Errorf("round %d: portal %s, want %s", round, got, want)
		}
	}
	if m.Blocks != 1024 || m.BlockSize != 512 {
		t.Errorf("%d blocks of %d", m.Blocks, m.BlockSize)
	}
}

// A node that has just started may name the owner only after the search has logged in there.
func TestMultipathTriesPortalsThatItLearnsLate(t *testing.T) {
	owner := target.StartNode(t, 2, nil, 1024, 512)
	var standby atomic.Pointer[target.Server]
	var refused atomic.Int32
	standby.Store(target.StartNode(t, 1, func(context.Context, scsitest.Op, scsi.Extent) error {
		if refused.Add(1) == 5 {
			standby.Load().Target.SetOthers([]iscsi.Portal{{Advertise: owner.Portal, Group: 2}})
		}
		return notReady(0x0b)
	}, 1024, 512))
	m := dialMultipath(t, Options{Portal: standby.Load().Portal, InitiatorName: testInitiator, TargetName: target.Name})
	if err := m.Write(testContext(t), 0, bytes.Repeat([]byte{1}, 512), false); err != nil || owner.Medium.Bytes()[0] != 1 {
		t.Errorf("the owner has %x: %v", owner.Medium.Bytes()[0], err)
	}
}

// A node in transition is waited for, also if the other one is ready.
func TestMultipathWaits(t *testing.T) {
	var asked atomic.Int32
	one := target.StartNode(t, 1, func(_ context.Context, op scsitest.Op, _ scsi.Extent) error {
		if op == scsitest.OpReserve && asked.Add(1) < 5 {
			return notReady(0x0a)
		}
		return nil
	}, 1024, 512)
	other := target.StartNode(t, 2, nil, 1024, 512)
	one.Target.SetOthers([]iscsi.Portal{{Advertise: other.Portal, Group: 2}})
	m := dialMultipath(t, Options{Portal: one.Portal, InitiatorName: testInitiator, TargetName: target.Name})
	if err := m.Write(testContext(t), 0, bytes.Repeat([]byte{1}, 512), false); err != nil || asked.Load() != 5 || one.Medium.Bytes()[0] != 1 {
		t.Errorf("%v after %d attempts", err, asked.Load())
	}
}

// A write whose connection broke while the node executes it is repeated there, and not before it has ended.
func TestMultipathNoGhosts(t *testing.T) {
	held, release := make(chan struct{}), make(chan struct{})
	var under, writes atomic.Int32
	srv := target.StartNode(t, 1, func(_ context.Context, op scsitest.Op, _ scsi.Extent) error {
		if op != scsitest.OpCommit {
			return nil
		}
		if under.Add(1) > 1 {
			t.Error("the repetition began before the first had ended")
		}
		defer under.Add(-1)
		if writes.Add(1) == 1 {
			close(held)
			<-release // whatever becomes of its session
		}
		return nil
	}, 1024, 512)
	var mu sync.Mutex
	var conns []net.Conn
	m := dialMultipath(t, Options{
		Portal: srv.Portal, InitiatorName: testInitiator, TargetName: target.Name,
		DialContext: func(ctx context.Context, network, address string) (net.Conn, error) {
			c, err := new(net.Dialer).DialContext(ctx, network, address)
			mu.Lock()
			defer mu.Unlock()
			if conns = append(conns, c); len(conns) == 3 { // the second login got no answer
				close(release)
			}
			return c, err
		},
	})
	m.o.LoginTimeout = 200 * time.Millisecond // from now on: the first login is to work
	done := make(chan error, 1)
	go func() { done <- m.Write(testContext(t), 0, bytes.Repeat([]byte{1}, 512), false) }()
	<-held
	mu.Lock()
	conns[0].Close()
	mu.Unlock()
	if err := <-done; err != nil || writes.Load() != 2 {
		t.Errorf("%v after %d writes", err, writes.Load())
	}
}

// What may be executed only once is not repeated; contexts end the waiting for a path, and Close does.
func TestMultipathGivesUp(t *testing.T) {
	p := newPair(t)
	m := dialMultipath(t, Options{Portal: p.nodes[0].Portal, InitiatorName: testInitiator, TargetName: target.Name})
	ctx := testContext(t)
	block := make([]byte, 512)
	p.owner.Store(-1)
	var status *StatusError
	if err := m.CompareAndWrite(ctx, 0, block, block); !errors.As(err, &status) || !status.Sense.Is(KeyNotReady, 0x04, 0x0b) {
		t.Errorf("COMPARE AND WRITE: %v", err)
	}
	short, cancel := context.WithTimeout(ctx, 10*time.Millisecond)
	defer cancel()
	if err := m.Read(short, 0, block); !errors.Is(err, context.DeadlineExceeded) {
		t.Errorf("no path: %v", err)
	}
	done := make(chan error, 1)
	go func() { done <- m.Read(ctx, 0, block) }()
	m.Close()
	if err := <-done; !errors.Is(err, ErrClosed) {
		t.Errorf("closed: %v", err)
	}
}
