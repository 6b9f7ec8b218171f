//go:build verbs && cgo

package verbs

import (
	"errors"
	"net"
	"net/netip"
	"os"
	"strings"
	"testing"

	"github.com/isergate/isergate/iser/internal/rdmatest"
	"github.com/isergate/isergate/iser/rdma"
)

// adapter returns the device under test. TestLinuxVerbs runs these tests in the lab's guest. They
// run on real adapters too.
func adapter(t *testing.T) (*device, Link, string) {
	ip, err := netip.ParseAddr(os.Getenv("ISERGATE_RDMA_ADDRESS"))
	if err != nil {
		t.Skip("set ISERGATE_RDMA_ADDRESS to an IP address of an RDMA adapter")
	}
	d, link, err := Locate(ip)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		d.(*device).quirks.Store(nil)
		if u := InUse(); u != (Usage{}) {
			t.Errorf("leaked %+v", u)
		}
	})
	return d.(*device), link, ip.String()
}

func TestProvider(t *testing.T) {
	d, link, host := adapter(t)
	t.Logf("%+v: %+v", link, d.Limits())
	longRead := rdmatest.LongRead
	if strings.HasPrefix(link.Device, "rxe") {
		longRead = 64 << 10 // behind more than 128 packets, a Send can wait until the next post: see DESIGN.md
	}
	rdmatest.Suite(t, d, host, longRead)
	if link.Type == IWARP && !d.exposeSinks {
		d.exposeSinks = true
		t.Run("as hardware", func(t *testing.T) { rdmatest.Suite(t, d, host, longRead) })
		d.exposeSinks = false
	}
}

// The first message establishes a connection whose RTU is lost. Only the stand-in adapter loses it.
func TestLostRTU(t *testing.T) {
	d, _, host := adapter(t)
	rdmatest.SendBeforeAccepted(t, d, host, "lose the RTU")
}

func TestDriverGrantsLess(t *testing.T) {
	d, _, host := adapter(t)
	d.Limits() // from before the quirk, so that the requests below exceed the grant
	for _, inline := range []int{0, 32} {
		d.quirks.Store(&quirks{grant: func(a *rdma.QPAttr) { a.MaxInline, a.MaxSendSGE = inline, 1 }})
		if l := d.probe(); l.Inline != inline || l.SendSGE != 1 || l.ReadSGE != 1 {
			t.Errorf("%d inline: limits %+v", inline, l)
		}
		client, _ := rdmatest.Connect(t, d, host)
		if got := client.(rdma.AdapterQP).Granted(); got.MaxInline != inline || got.MaxSendSGE != 1 {
			t.Errorf("%d inline: granted %+v", inline, got)
		}
		long := rdma.SendWR{Op: rdma.OpSend, Flags: rdma.Inline, SGE: []rdma.SGE{{Buf: make([]byte, inline+1)}}}
		if _, err := client.PostSend([]rdma.SendWR{long}); !errors.Is(err, rdma.ErrInvalid) {
			t.Errorf("%d inline: one more byte: %v", inline, err)
		}
	}
}

func TestDriverGrantsShortQueues(t *testing.T) {
	d, _, host := adapter(t)
	d.Limits()
	pd, err := d.AllocPD()
	if err != nil {
		t.Fatal(err)
	}
	defer pd.Close()
	cq, err := d.CreateCQ(16)
	if err != nil {
		t.Fatal(err)
	}
	defer cq.Close()
	dialer, err := d.Resolve(t.Context(), net.JoinHostPort(host, "0"))
	if err != nil {
		t.Fatal(err)
	}
	defer dialer.Close()
	for _, grant := range []func(*rdma.QPAttr){func(a *rdma.QPAttr) { a.MaxSend = 7 }, func(a *rdma.QPAttr) { a.MaxRecv = 7 }} {
		d.quirks.Store(&quirks{grant: grant})
		_, err := dialer.CreateQP(pd, rdma.QPAttr{SendCQ: cq, RecvCQ: cq, MaxSend: 8, MaxRecv: 8})
		if !errors.Is(err, rdma.ErrInvalid) || !strings.Contains(err.Error(), "granted") {
			t.Error(err)
		}
	}
}

// While a driver waits for a dead peer, posts fail at once and other connections come and go.
func TestDriverWaitsForAPeer(t *testing.T) {
	d, _, host := adapter(t)
	for _, call := range []string{"ibv_destroy_qp", "rdma_destroy_id"} {
		t.Run(call, func(t *testing.T) {
			client, server := rdmatest.Connect(t, d, host)
			waiting, resume := make(chan struct{}, 2), make(chan struct{})
			defer close(resume)
			d.quirks.Store(&quirks{wait: func(name string) {
				if name == call {
					waiting <- struct{}{}
					<-resume
				}
			}})
			server.Disconnect()
			client.Disconnect()
			<-waiting
			<-waiting
			d.quirks.Store(nil)
			if _, err := server.PostSend([]rdma.SendWR{{Op: rdma.OpSend}}); !errors.Is(err, rdma.ErrDisconnected) {
				t.Error(err)
			}
			t.Run("another connection", func(t *testing.T) { rdmatest.Connect(t, d, host) })
		})
	}
}
