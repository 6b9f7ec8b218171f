package portal

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/isergate/isergate/cache/arena"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/internal/rdmatest"
	"github.com/isergate/isergate/iser/iwarp"
	"github.com/isergate/isergate/iser/rdma"
	"github.com/isergate/isergate/iser/verbs"
)

// fakeDevice is software iWARP on loopback that poses as a RoCE adapter.
type fakeDevice struct {
	rdma.Adapter
	removed   chan struct{}
	listeners chan rdma.Listener
	refusal   error
}

func newFakeDevice(t *testing.T) *fakeDevice {
	p, err := iwarp.New(iwarp.Options{})
	if err != nil {
		t.Fatal(err)
	}
	return &fakeDevice{Adapter: rdmatest.Strict(t, p, rdmatest.SmallLimits), removed: make(chan struct{}), listeners: make(chan rdma.Listener, 100)}
}

func (d *fakeDevice) Removed() <-chan struct{} { return d.removed }

func (d *fakeDevice) AllocPD() (rdma.PD, error) {
	if d.refusal != nil {
		return nil, d.refusal
	}
	return d.Adapter.AllocPD()
}

func (d *fakeDevice) Listen(ctx context.Context, _ string) (rdma.Listener, error) {
	l, err := d.Adapter.Listen(ctx, "127.0.0.1:0")
	d.listeners <- l
	return l, err
}

// routable hides that a listener is on loopback, where no adapter is looked for.
type routable struct{ net.Listener }

func (routable) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv4(192, 0, 2, 1), Port: 3260} }

// serveFake serves a portal on an adapter of a kind. Without a kind, the adapter is on another interface.
func serveFake(t *testing.T, p Provider, kind string, device func() (verbs.Device, error)) (*Listener, error) {
	memory, err := arena.New(8 << 20)
	if err != nil {
		t.Fatal(err)
	}
	i, err := NewISER(ISEROptions{Memory: memory})
	if err != nil {
		t.Fatal(err)
	}
	link := verbs.Link{Device: "fake0", Type: kind}
	i.adapters.present = func() bool { return true }
	i.adapters.carries = func(netip.Addr) bool { return kind != "" }
	i.adapters.links = func() []verbs.Link { return []verbs.Link{link} }
	i.adapters.locate = func(netip.Addr) (verbs.Device, verbs.Link, error) {
		d, err := device()
		if err != nil {
			return nil, verbs.Link{}, err
		}
		return d, link, nil
	}
	nl, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	l, err := Serve(routable{nl}, Options{ISER: i, Provider: p, Logger: slog.New(slog.DiscardHandler)})
	t.Cleanup(func() {
		if l != nil {
			l.Close()
		}
		if err := errors.Join(i.Close(context.Background()), memory.Close()); err != nil {
			t.Error(err)
		}
	})
	return l, err
}

func TestUnusableAdapterFailsOnlyProviderVerbs(t *testing.T) {
	for _, c := range []struct {
		kind, want      string
		locate, refusal error
	}{
		{verbs.RoCE, "amd64 deb or rpm", verbs.ErrNotBuilt, nil},
		{verbs.RoCE, "8192 KiB is too low: set LimitMEMLOCK=72M (systemd) or ulimit -l 73728", nil, &verbs.MemlockError{Limit: 8 << 20}},
		{verbs.IWARP, "cannot share a port", nil, nil},
	} {
		d := newFakeDevice(t)
		d.refusal = c.refusal
		device := func() (verbs.Device, error) { return d, c.locate }
		if _, err := serveFake(t, ProviderVerbs, c.kind, device); !strings.Contains(fmt.Sprint(err), c.want) {
			t.Errorf("verbs: got %v, want %q", err, c.want)
		}
		l, err := serveFake(t, ProviderAuto, c.kind, device)
		if err != nil {
			t.Fatal(err)
		}
		if b := l.Bindings(); len(b) != 1 || !strings.Contains(fmt.Sprint(b[0].Err), c.want) {
			t.Errorf("auto: got %+v, want %q", b, c.want)
		}
	}
}

func TestAdapterOfAnotherInterfaceIsIgnored(t *testing.T) {
	unopened := func() (verbs.Device, error) { return nil, errors.New("no provider") }
	l, err := serveFake(t, ProviderAuto, "", unopened)
	if err != nil {
		t.Fatal(err)
	}
	if b := l.Bindings(); b != nil {
		t.Errorf("the bindings are %+v, want none", b)
	}
	_, err = serveFake(t, ProviderVerbs, "", unopened)
	if !strings.Contains(fmt.Sprint(err), "no provider") {
		t.Errorf("provider=verbs fails with %v, want the library's error", err)
	}
}

// The limit that was enough without the optional region is still enough.
func TestOptionalRegionLeavesRoomForConnections(t *testing.T) {
	const required, optional, queues = 8 << 20, 4 << 20, 64 << 20
	for limit, want := range map[uint64]string{
		math.MaxUint64: "", required + optional + queues: "", 64 << 10: "", // does not apply, since the rest is registered
		required + queues: "set LimitMEMLOCK=76M", required + optional: "set LimitMEMLOCK=76M",
	} {
		memory, err := arena.New(required)
		if err != nil {
			t.Fatal(err)
		}
		var log strings.Builder
		i, err := NewISER(ISEROptions{Memory: memory, OptionalRegion: make([]byte, optional), Logger: slog.New(slog.NewTextHandler(&log, nil))})
		if err != nil {
			t.Fatal(err)
		}
		i.adapters.links = func() []verbs.Link { return []verbs.Link{{Device: "fake0"}} }
		i.adapters.memlock = func() uint64 { return limit }
		d := &registrar{fakeDevice: newFakeDevice(t)}
		if _, err := i.adapters.target(d); err != nil || (d.bytes == required+optional) != (want == "") || !strings.Contains(log.String(), want) {
			t.Errorf("limit %d: %d bytes registered, error %v, log %q", limit, d.bytes, err, &log)
		}
		if err := errors.Join(i.Close(t.Context()), memory.Close()); err != nil {
			t.Error(err)
		}
	}
}

// registrar is a device that counts registered memory.
type registrar struct {
	*fakeDevice
	rdma.PD
	bytes int
}

func (r *registrar) AllocPD() (_ rdma.PD, err error) {
	r.PD, err = r.fakeDevice.AllocPD()
	return r, err
}

func (r *registrar) Register(b []byte, access rdma.Access) (rdma.MR, error) {
	r.bytes += len(b)
	return r.PD.Register(b, access)
}

func TestAdapterReturns(t *testing.T) {
	var current atomic.Pointer[fakeDevice]
	current.Store(newFakeDevice(t))
	l, err := serveFake(t, ProviderAuto, verbs.RoCE, func() (verbs.Device, error) { return current.Load(), nil })
	if err != nil {
		t.Fatal(err)
	}
	for range 2 {
		listener := <-current.Load().listeners
		var client sync.WaitGroup
		client.Go(func() { // its login is never answered
			initiator.Dial(t.Context(), initiator.Options{
				Portal: listener.Addr().String(), InitiatorName: "iqn.2026-01.com.example:a", TargetName: "iqn.2026-01.com.example:b", ISER: &initiator.ISER{},
			})
		})
		dm, err := l.Accept()
		if err != nil {
			t.Fatal(err)
		}
		if traits := dm.Traits(); traits.Device != "fake0" || traits.Link != verbs.RoCE || l.opt.ISER.target.Usage().UsedBytes == 0 {
			t.Errorf("the connection has traits %+v, or does not use the shared memory budget", traits)
		}
		close(current.Swap(newFakeDevice(t)).removed)
		listener.Close()
		dm.Close(false)
		client.Wait()
	}
}
