package gateway

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/internal/testtier"
	client "github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/scsi"
)

const (
	hostA = "iqn.2026-11.com.example:a"
	hostB = "iqn.2026-11.com.example:b"
)

// platform is a site as a driver uses it. first and last are clients of different nodes, if there are several.
type platform struct {
	*testing.T
	nodes       []*Node
	first, last *api.Client
}

func newPlatform(t *testing.T, nodes ...*Node) *platform {
	return &platform{t, nodes, socketClient(t, nodes[0]), socketClient(t, nodes[len(nodes)-1])}
}

// onEachPlatform runs a test on a standalone node and on a cluster of three.
func onEachPlatform(t *testing.T, test func(p *platform)) { onPlatforms(t, true, test) }

// onEachPlatformIfLong leaves the cluster to the long tests.
func onEachPlatformIfLong(t *testing.T, test func(p *platform)) {
	onPlatforms(t, testtier.Long.On(), test)
}

func onPlatforms(t *testing.T, cluster bool, test func(p *platform)) {
	t.Parallel()
	t.Run("standalone", func(t *testing.T) {
		t.Parallel()
		test(newPlatform(t, startNode(t, testConfig(t))))
	})
	if !cluster {
		return
	}
	t.Run("cluster", func(t *testing.T) {
		inSimulatedTime(t, func(t *testing.T) {
			nodes, _ := startCluster(t, 3)
			test(newPlatform(t, nodes...))
		})
	})
}

func errorOf[T any](_ T, err error) error { return err }

func (p *platform) ok(err error) {
	p.Helper()
	if err != nil {
		p.Fatal(err)
	}
}

func (p *platform) fails(reason api.Reason, err error) {
	p.Helper()
	if err == nil || api.ReasonOf(err) != reason {
		p.Fatalf("got %v (%s), want %s", err, api.ReasonOf(err), reason)
	}
}

func (p *platform) create(name string) api.Volume {
	p.Helper()
	v, err := p.first.CreateVolume(p.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20})
	p.ok(err)
	return v
}

func (p *platform) attach(volume, host string) api.Attachment {
	p.Helper()
	a, err := p.last.AttachVolume(p.Context(), volume, host, api.AttachVolume{})
	p.ok(err)
	return a
}

func loginOptions(a api.Attachment, portal string) client.Options {
	return client.Options{
		Portal: portal, InitiatorName: a.Host, TargetName: a.Target, CHAP: &client.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}, PingInterval: -1,
		DialContext: network.At(portal).DialContext,
	}
}

func (p *platform) open(o client.Options, number uint16) *client.LUN {
	p.Helper()
	s, err := client.Dial(p.Context(), o)
	p.ok(err)
	p.Cleanup(s.Kill)
	lun, err := s.OpenLUN(p.Context(), number)
	p.ok(err)
	return lun
}

// use attaches a volume for the duration of f.
func (p *platform) use(volume string, f func(*client.LUN) error) {
	p.Helper()
	a := p.attach(volume, hostB)
	lun := p.open(loginOptions(a, a.Portals[0].Address), a.LUN)
	p.ok(f(lun))
	lun.Session().Kill()
	p.ok(errorOf(p.first.DetachVolume(p.Context(), volume, hostB)))
}

func filled(b byte) []byte { return bytes.Repeat([]byte{b}, 128<<10) }

func (p *platform) fill(volume string, b byte) {
	p.Helper()
	p.use(volume, func(l *client.LUN) error { return l.Write(p.Context(), 0, filled(b), false) })
}

func (p *platform) holds(volume string, b byte) {
	p.Helper()
	got := filled(^b)
	p.use(volume, func(l *client.LUN) error { return l.Read(p.Context(), 0, got) })
	if !bytes.Equal(got, filled(b)) {
		p.Fatalf("volume %s holds %x...%x, want %x", volume, got[0], got[len(got)-1], b)
	}
}

func TestAttach(t *testing.T) {
	onEachPlatformIfLong(t, func(p *platform) {
		ctx, v := p.Context(), p.create("v")
		p.create("w")
		a, b := p.attach("v", hostA), p.attach("w", hostB)
		if a.NAA != v.NAA || a.Target == b.Target || a.CHAP.Secret == b.CHAP.Secret || len(a.Portals) != len(p.nodes) {
			p.Fatalf("%+v\n%+v", a, b)
		}
		if again, err := p.first.AttachVolume(ctx, v.UUID, hostA, api.AttachVolume{}); err != nil || !reflect.DeepEqual(again, a) {
			p.Errorf("repeated: %+v, %v", again, err)
		}
		for _, path := range a.Portals {
			if !slices.Equal(path.Fabrics, []string{"iWARP"}) {
				p.Errorf("fabrics of %+v", path)
			}
			lun := p.open(loginOptions(a, path.Address), a.LUN)
			p.ok(lun.Write(ctx, 0, filled(1), false))
			page, err := lun.InquiryPage(ctx, 0x83)
			if luns, _ := lun.Session().ReportLUNs(ctx); err != nil || len(luns) != 1 || !bytes.Contains(fmt.Appendf(nil, "%x", page), []byte(a.NAA)) {
				p.Errorf("%s: LUNs %v, identifiers %x, %v", path.Address, luns, page, err)
			}
		}
		foreign, anonymous := loginOptions(b, a.Portals[0].Address), loginOptions(a, a.Portals[0].Address)
		foreign.TargetName, anonymous.CHAP = a.Target, nil
		for _, o := range []client.Options{foreign, anonymous} {
			if _, err := client.Dial(ctx, o); !errors.As(err, new(*client.LoginError)) {
				p.Errorf("login of %s: %v", o.InitiatorName, err)
			}
		}

		exclusive := api.AttachVolume{Exclusive: true}
		p.fails(api.ReasonAlreadyMapped, errorOf(p.first.AttachVolume(ctx, "v", hostA, exclusive)))
		p.fails(api.ReasonVolumeAttached, errorOf(p.first.AttachVolume(ctx, "v", hostB, exclusive)))
		p.fails(api.ReasonVolumeMapped, p.first.DeleteVolume(ctx, "v", api.DeleteVolume{}))
		p.fails("invalid", errorOf(p.first.AttachVolume(ctx, "v", "host", exclusive)))
		p.fails("invalid", errorOf(p.first.DetachVolume(ctx, "v@", hostA)))
		p.attach("v", hostB)
		if done, err := p.first.DetachAll(ctx, "v"); err != nil || len(done.Removed) != 2 {
			p.Errorf("%+v, %v", done, err)
		}
		p.ok(errorOf(p.first.AttachVolume(ctx, "v", hostA, exclusive)))
		p.fails(api.ReasonVolumeAttached, errorOf(p.last.AttachVolume(ctx, "v", hostB, api.AttachVolume{ReadOnly: true})))
		p.fails(api.ReasonVolumeAttached, errorOf(p.last.MapLUN(ctx, b.Target, api.MapLUN{Volume: "v"})))

		p.ok(errorOf(p.first.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		p.holds("v@s", 1)
		all, err := p.last.Attachments(ctx, "", "")
		if err != nil || len(all) != 2 || !all[0].Exclusive || all[0].CHAP != nil || all[1].Host != hostB {
			p.Errorf("%+v, %v", all, err)
		}
		p.fails(api.ReasonVolumeNotFound, errorOf(p.last.DetachVolume(ctx, "gone", hostA)))
		p.ok(errorOf(p.last.DetachVolume(api.Idempotent(ctx), "gone", hostA)))
	})
}

func TestHostTargetsAreNeverOpen(t *testing.T) {
	t.Parallel()
	c := testConfig(t)
	c.Open = true
	p := newPlatform(t, startNode(t, c))
	p.create("v")
	a := p.attach("v", hostA)
	stranger := client.Options{Portal: a.Portals[0].Address, InitiatorName: hostB}
	if found, err := client.Discover(t.Context(), stranger.Portal, stranger); err != nil || len(found) > 0 {
		t.Errorf("another host discovers %v, %v", found, err)
	}
	stranger.TargetName = a.Target
	if _, err := client.Dial(t.Context(), stranger); !errors.As(err, new(*client.LoginError)) {
		t.Errorf("another host logs in: %v", err)
	}
}

func TestExclusiveAttachHasOneWinner(t *testing.T) {
	onEachPlatform(t, func(p *platform) {
		p.create("v")
		for range 3 {
			var won atomic.Int32
			var racing sync.WaitGroup
			for i := range 6 {
				racing.Go(func() {
					_, err := p.nodes[i%len(p.nodes)].AttachVolume(p.Context(), "v", fmt.Sprint(hostA, i), api.AttachVolume{Exclusive: true})
					if err == nil {
						won.Add(1)
					} else if api.ReasonOf(err) != api.ReasonVolumeAttached {
						p.Errorf("%v (%s)", err, api.ReasonOf(err))
					}
				})
			}
			racing.Wait()
			if done, err := p.first.DetachAll(p.Context(), "v"); err != nil || won.Load() != 1 || len(done.Removed) != 1 {
				p.Fatalf("%d winners, %+v, %v", won.Load(), done, err)
			}
		}
	})
}

// stallingConn holds back everything after the next PDU header, once it is armed.
type stallingConn struct {
	net.Conn
	armed            atomic.Bool
	sent             int
	stalled, release chan struct{}
}

func (c *stallingConn) Write(b []byte) (int, error) {
	if c.armed.Load() {
		if c.sent += len(b); c.sent > 48 {
			c.armed.Store(false)
			close(c.stalled)
			<-c.release
		}
	}
	return c.Conn.Write(b)
}

// A write that the owner has accepted, and whose data arrives after the detach, changes nothing.
func TestDetachEndsCommandsInFlight(t *testing.T) {
	onEachPlatform(t, func(p *platform) {
		p.create("v")
		p.fill("v", 1)
		for i := range p.nodes {
			a := p.attach("v", hostA)
			conn := &stallingConn{stalled: make(chan struct{}), release: make(chan struct{})}
			o := loginOptions(a, a.Portals[i].Address)
			o.NoImmediateData, o.InitialR2T = true, true
			o.DialContext = func(ctx context.Context, protocol, address string) (_ net.Conn, err error) {
				conn.Conn, err = network.At(address).DialContext(ctx, protocol, address)
				return conn, err
			}
			lun, written := p.open(o, a.LUN), make(chan error, 1)
			p.ok(lun.Read(p.Context(), 0, filled(0))) // takes the unit attentions
			conn.armed.Store(true)
			go func() { written <- lun.Write(p.Context(), 0, filled(2), false) }()
			<-conn.stalled
			_, err := p.last.DetachVolume(p.Context(), "v", hostA)
			close(conn.release)
			if p.ok(err); <-written == nil || lun.Write(p.Context(), 0, filled(3), false) == nil {
				p.Errorf("a detached host wrote through node %d", i)
			}
			p.holds("v", 1)
		}
	})
}

func TestOwnerRefusesWhatAStaleNodeForwards(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 2)
		p := newPlatform(t, nodes...)
		id := uuid.MustParse(p.create("v").UUID)
		stale := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n.catalog.State().Node != ownerOf(n, id) })]
		a := p.attach("v", hostA)
		before := stale.catalog.State()
		p.ok(errorOf(p.first.DetachVolume(t.Context(), "v", hostA)))
		s, err := client.Dial(t.Context(), loginOptions(a, stale.front.Addresses()[0]))
		p.ok(err)
		defer s.Kill()
		write := []byte{0x2A, 0, 0, 0, 0, 0, 0, 0, 1, 0}
		until(t, "the stale node forwards a write", func() bool {
			stale.front.Publish(before, []string{a.Target}, func(id uuid.UUID) *scsi.LogicalUnit { return stale.volume(id).Unit })
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			reply, err := s.Execute(ctx, a.LUN, write, filled(2)[:512], nil)
			return err != nil || reply.Status != client.CheckCondition
		})
		p.holds("v", 0)
	})
}

// Each call is cancelled at a random moment, and then repeated on another node.
func TestAttachCyclesLeaveNothing(t *testing.T) {
	onEachPlatformIfLong(t, func(p *platform) {
		cycles := testtier.System.Pick(40, 200)
		p.create("v")
		random := rand.New(rand.NewPCG(1, 2))
		interrupt := func(call func(context.Context) error) {
			ctx, cancel := context.WithTimeout(p.Context(), time.Duration(random.IntN(5000))*time.Microsecond)
			defer cancel()
			if err := call(ctx); err != nil && ctx.Err() == nil {
				p.Fatal(err)
			}
		}
		used := map[uint16]bool{}
		for range cycles {
			// Not through the socket: a request that is still in flight there could follow the detach.
			interrupt(func(ctx context.Context) error {
				return errorOf(p.nodes[0].AttachVolume(ctx, "v", hostA, api.AttachVolume{}))
			})
			used[p.attach("v", hostA).LUN] = true
			interrupt(func(ctx context.Context) error { return errorOf(p.nodes[0].DetachVolume(ctx, "v", hostA)) })
			p.ok(errorOf(p.last.DetachVolume(p.Context(), "v", hostA)))
		}
		targets, err := p.first.Targets(p.Context())
		if err != nil || len(used) != cycles || len(targets) != 1 || len(targets[0].LUNs) != 0 || len(targets[0].ACLs) != 1 {
			p.Errorf("%d numbers were used; left: %+v, %v", len(used), targets, err)
		}
		p.ok(p.first.DeleteVolume(p.Context(), "v", api.DeleteVolume{Purge: true}))
	})
}

func TestAttachmentsSurviveExportAndImport(t *testing.T) {
	t.Parallel()
	p := newPlatform(t, startNode(t, testConfig(t)))
	ctx, exclusive := t.Context(), api.AttachVolume{Exclusive: true}
	p.create("v")
	was, err := p.first.AttachVolume(ctx, "v", hostA, exclusive)
	p.ok(err)
	export, err := p.first.ExportConfig(ctx, api.ExportConfig{})
	p.ok(err)
	p.ok(p.first.DeleteTarget(ctx, was.Target))
	if done, err := p.first.ImportConfig(ctx, api.ImportConfig{Export: export}); err != nil || len(done.Warnings) != 1 {
		t.Fatalf("%+v, %v", done, err)
	}
	p.fails(api.ReasonVolumeAttached, errorOf(p.first.AttachVolume(ctx, "v", hostB, api.AttachVolume{})))
	a, err := p.first.AttachVolume(ctx, "v", hostA, exclusive)
	if err != nil || a.Target != was.Target || a.LUN != was.LUN {
		t.Fatalf("%+v, %v", a, err)
	}
	p.open(loginOptions(a, a.Portals[0].Address), a.LUN)

	p.ok(p.first.DeleteTarget(ctx, p.attach(p.create("w").Name, hostB).Target))
	export.Targets[0].Name = iqn
	p.fails("invalid", errorOf(p.first.ImportConfig(ctx, api.ImportConfig{Export: export})))
}

func TestAttachNeedsFormatLevel4(t *testing.T) {
	t.Parallel()
	p := newPlatform(t, startNode(t, testConfig(t)))
	p.create("v")
	p.ok(catalog.SetLevel(p.nodes[0].catalog, 3))
	p.fails(api.ReasonUpgradeIncomplete, errorOf(p.first.AttachVolume(t.Context(), "v", hostA, api.AttachVolume{})))
}
