package e2e

import (
	"context"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/objectstore/s3test"
	"github.com/isergate/isergate/objectstore/s3test/faultproxy"
)

var hangingDownloads = faultproxy.Rule{Faults: []faultproxy.Fault{faultproxy.Hang}, Ops: []faultproxy.Op{faultproxy.Get}, Key: "/log/", Hold: 10 * time.Minute}

// hostPath is a host's connection, which can stop in either direction without closing.
type hostPath struct {
	net.Conn
	in, out, closed atomic.Bool
}

func (p *hostPath) holdBack(in, out bool) { p.in.Store(in); p.out.Store(out) }

func (p *hostPath) await(held *atomic.Bool) {
	for held.Load() && !p.closed.Load() {
		time.Sleep(10 * time.Millisecond)
	}
}

func (p *hostPath) Read(b []byte) (int, error)  { p.await(&p.in); return p.Conn.Read(b) }
func (p *hostPath) Write(b []byte) (int, error) { p.await(&p.out); return p.Conn.Write(b) }
func (p *hostPath) Close() error                { p.closed.Store(true); return p.Conn.Close() }

// reader is a host that keeps reading the volume "crash".
type reader struct {
	path *hostPath
	lun  *initiator.LUN
	stop func()
}

func startReader(t *testing.T, g *gatewayProcess, name string, depth int) *reader {
	r, o := new(reader), g.options(overTCP, "iqn.2026-11.com.example:"+name, crashTarget)
	o.PingInterval = -1
	o.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		c, err := new(net.Dialer).DialContext(ctx, network, address)
		r.path = &hostPath{Conn: c}
		return r.path, err
	}
	session, err := initiator.Dial(t.Context(), o)
	if err != nil {
		t.Fatal(err)
	}
	if r.lun, err = session.OpenLUN(t.Context(), 0); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	var reading sync.WaitGroup
	for i := range depth {
		reading.Go(func() {
			for buffer := make([]byte, 1<<20); ctx.Err() == nil; time.Sleep(50 * time.Millisecond) {
				_ = r.lun.Read(ctx, uint64(i%8)<<20/uint64(r.lun.BlockSize), buffer) // a host repeats it
			}
		})
	}
	r.stop = sync.OnceFunc(func() { cancel(); session.Kill(); reading.Wait() })
	t.Cleanup(r.stop)
	if !poll(time.Minute, func() bool { return strings.Contains(g.run("session", "list"), name) }) {
		t.Fatalf("%s has no session", name)
	}
	time.Sleep(3 * time.Second) // until the node has recorded the host
	return r
}

// Each fault must reach the webhook, and the metric of its alert, within 30 s and with its cause.
func TestHostsTroubleIsReported(t *testing.T) {
	testtier.Long.Only(t)
	need(t, "qemu-io")
	server := s3test.New(t, s3test.Versitygw)
	if err := server.CreateBucket(t.Context(), "isergate"); err != nil {
		t.Fatal(err)
	}
	s := scene{t, newReceiver(t)}
	bucket, proxy := proxiedBucket(t, server, "site", 1)
	c := startNodes(t, bucket, 3, nil, func(g *gatewayProcess) { s.prepare(g); g.env = server.Env() })
	c.create()
	c.all[0].writeNoise(8)
	c.all[0].run("volume", "set", "crash", "--ack", "object", "--flush", "object")
	c.inSync("crash", 3)
	owner := c.owner("crash")
	other := c.all[(slices.Index(c.all, owner)+1)%3]

	expect := func(began time.Time, id, host string) {
		t.Helper()
		code, _, _ := strings.Cut(id, ":")
		var told any
		poll(time.Minute, func() (found bool) { told, found = s.hook.opened.LoadAndDelete(id); return found })
		p, _ := told.(api.Problem)
		took, metric := time.Since(began), owner.metric(fmt.Sprintf(`isergate_problems{code=%q,severity="critical"}`, code))
		t.Logf("%s after %v: %s", id, took.Round(100*time.Millisecond), p.Summary)
		if took > 30*time.Second || metric == "0" || !strings.Contains(p.Summary, host) || !slices.Equal(p.Volumes, []string{"crash"}) {
			t.Fatalf("%s after %v, with the metric at %s: %+v\n%s", id, took, metric, p, owner.run("problem", "list", "--details"))
		}
	}
	healthy := func() {
		c.until("the site is healthy", func() bool { return owner.try("status", "--check").code == exitOK })
	}

	r := startReader(t, other, "writer", 0)
	proxy.Set(faultproxy.Rule{Faults: []faultproxy.Fault{faultproxy.Hang}, Key: "/log/", Hold: time.Minute})
	written := make(chan error, 1)
	go func() { written <- r.lun.Write(t.Context(), 0, make([]byte, 4096), false) }()
	expect(time.Now(), "volume_stalled:s3", "writer")
	wantWords(t, other.run("volume", "show", "crash"), "Writes have waited", "for the bucket")
	proxy.Set()
	if err := <-written; err != nil {
		t.Fatal(err)
	}
	r.stop()
	healthy()

	r = startReader(t, other, "slow", 32)
	r.path.holdBack(true, false)
	expect(time.Now(), "volume_stalled:host_link", "slow")
	r.stop()
	owner.try("problem", "acknowledge", "host_cut_off:network") // it may have fallen silent too
	healthy()
	c.until("the webhook knows", func() bool {
		events := s.hook.eventsOf(api.ProblemHostCutOff)
		return len(events) == 0 || events[len(events)-1] == "closed"
	})
	s.hook.opened.Clear()

	r = startReader(t, other, "single", 1)
	signal := func(sig syscall.Signal) {
		if err := other.cmd.Process.Signal(sig); err != nil {
			t.Fatal(err)
		}
	}
	signal(syscall.SIGSTOP)
	expect(time.Now(), "host_cut_off:node", "single")
	signal(syscall.SIGCONT)
	r.stop()
	healthy()

	r = startReader(t, other, "unplugged", 1)
	r.path.holdBack(true, true)
	expect(time.Now(), "host_cut_off:network", "unplugged")
}
