package volumes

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
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/internal/testtier"
	client "github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/scsi"
)

// onEachPlatformIfLong leaves the cluster to the long tests.
func onEachPlatformIfLong(t *testing.T, test func(p *Platform)) {
	OnPlatforms(t, testtier.Long.On(), test)
}

func TestAttach(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx, v := p.Context(), p.Create("v")
		p.Create("w")
		a, b := p.Attach("v", HostA), p.Attach("w", HostB)
		if a.NAA != v.NAA || a.Target == b.Target || a.CHAP.Secret == b.CHAP.Secret || len(a.Portals) != len(p.Nodes) {
			p.Fatalf("%+v\n%+v", a, b)
		}
		if again, err := p.First.AttachVolume(ctx, v.UUID, HostA, api.AttachVolume{}); err != nil || !reflect.DeepEqual(again, a) {
			p.Errorf("repeated: %+v, %v", again, err)
		}
		for _, path := range a.Portals {
			if !slices.Equal(path.Fabrics, []string{"iWARP"}) {
				p.Errorf("fabrics of %+v", path)
			}
			lun := p.Open(LoginOptions(a, path.Address), a.LUN)
			p.Ok(lun.Write(ctx, 0, Filled(1), false))
			page, err := lun.InquiryPage(ctx, 0x83)
			if luns, _ := lun.Session().ReportLUNs(ctx); err != nil || len(luns) != 1 || !bytes.Contains(fmt.Appendf(nil, "%x", page), []byte(a.NAA)) {
				p.Errorf("%s: LUNs %v, identifiers %x, %v", path.Address, luns, page, err)
			}
		}
		foreign, anonymous := LoginOptions(b, a.Portals[0].Address), LoginOptions(a, a.Portals[0].Address)
		foreign.TargetName, anonymous.CHAP = a.Target, nil
		for _, o := range []client.Options{foreign, anonymous} {
			if _, err := client.Dial(ctx, o); !errors.As(err, new(*client.LoginError)) {
				p.Errorf("login of %s: %v", o.InitiatorName, err)
			}
		}

		exclusive := api.AttachVolume{Exclusive: true}
		p.Fails(api.ReasonAlreadyMapped, ErrorOf(p.First.AttachVolume(ctx, "v", HostA, exclusive)))
		p.Fails(api.ReasonVolumeAttached, ErrorOf(p.First.AttachVolume(ctx, "v", HostB, exclusive)))
		p.Fails(api.ReasonVolumeMapped, p.First.DeleteVolume(ctx, "v", api.DeleteVolume{}))
		p.Fails("invalid", ErrorOf(p.First.AttachVolume(ctx, "v", "host", exclusive)))
		p.Fails("invalid", ErrorOf(p.First.DetachVolume(ctx, "v@", HostA)))
		p.Attach("v", HostB)
		if done, err := p.First.DetachAll(ctx, "v"); err != nil || len(done.Removed) != 2 {
			p.Errorf("%+v, %v", done, err)
		}
		p.Ok(ErrorOf(p.First.AttachVolume(ctx, "v", HostA, exclusive)))
		p.Fails(api.ReasonVolumeAttached, ErrorOf(p.Last.AttachVolume(ctx, "v", HostB, api.AttachVolume{ReadOnly: true})))
		p.Fails(api.ReasonVolumeAttached, ErrorOf(p.Last.MapLUN(ctx, b.Target, api.MapLUN{Volume: "v"})))

		p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		p.Holds("v@s", 1)
		all, err := p.Last.Attachments(ctx, "", "")
		if err != nil || len(all) != 2 || !all[0].Exclusive || all[0].CHAP != nil || all[1].Host != HostB {
			p.Errorf("%+v, %v", all, err)
		}
		p.Fails(api.ReasonVolumeNotFound, ErrorOf(p.Last.DetachVolume(ctx, "gone", HostA)))
		p.Ok(ErrorOf(p.Last.DetachVolume(api.Idempotent(ctx), "gone", HostA)))
	})
}

func TestHostTargetsAreNeverOpen(t *testing.T) {
	t.Parallel()
	c := NodeConfig(t)
	c.Open = true
	p := NewPlatform(t, StartNode(t, c))
	p.Create("v")
	a := p.Attach("v", HostA)
	stranger := client.Options{Portal: a.Portals[0].Address, InitiatorName: HostB}
	if found, err := client.Discover(t.Context(), stranger.Portal, stranger); err != nil || len(found) > 0 {
		t.Errorf("another host discovers %v, %v", found, err)
	}
	stranger.TargetName = a.Target
	if _, err := client.Dial(t.Context(), stranger); !errors.As(err, new(*client.LoginError)) {
		t.Errorf("another host logs in: %v", err)
	}
}

func TestExclusiveAttachHasOneWinner(t *testing.T) {
	OnEachPlatform(t, func(p *Platform) {
		p.Create("v")
		for range 3 {
			var won atomic.Int32
			var racing sync.WaitGroup
			for i := range 6 {
				racing.Go(func() {
					_, err := p.Nodes[i%len(p.Nodes)].AttachVolume(p.Context(), "v", fmt.Sprint(HostA, i), api.AttachVolume{Exclusive: true})
					if err == nil {
						won.Add(1)
					} else if api.ReasonOf(err) != api.ReasonVolumeAttached {
						p.Errorf("%v (%s)", err, api.ReasonOf(err))
					}
				})
			}
			racing.Wait()
			if done, err := p.First.DetachAll(p.Context(), "v"); err != nil || won.Load() != 1 || len(done.Removed) != 1 {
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
	OnEachPlatform(t, func(p *Platform) {
		p.Create("v")
		p.Fill("v", 1)
		for i := range p.Nodes {
			a := p.Attach("v", HostA)
			conn := &stallingConn{stalled: make(chan struct{}), release: make(chan struct{})}
			o := LoginOptions(a, a.Portals[i].Address)
			o.NoImmediateData, o.InitialR2T = true, true
			o.DialContext = func(ctx context.Context, protocol, address string) (_ net.Conn, err error) {
				conn.Conn, err = network.At(address).DialContext(ctx, protocol, address)
				return conn, err
			}
			lun, written := p.Open(o, a.LUN), make(chan error, 1)
			p.Ok(lun.Read(p.Context(), 0, Filled(0))) // takes the unit attentions
			conn.armed.Store(true)
			go func() { written <- lun.Write(p.Context(), 0, Filled(2), false) }()
			<-conn.stalled
			_, err := p.Last.DetachVolume(p.Context(), "v", HostA)
			close(conn.release)
			if p.Ok(err); <-written == nil || lun.Write(p.Context(), 0, Filled(3), false) == nil {
				p.Errorf("a detached host wrote through node %d", i)
			}
			p.Holds("v", 1)
		}
	})
}

func TestOwnerRefusesWhatAStaleNodeForwards(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 2)
		p := NewPlatform(t, nodes...)
		id := uuid.MustParse(p.Create("v").UUID)
		stale := nodes[slices.IndexFunc(nodes, func(n *Node) bool { return n.Parts.Catalog.State().Node != OwnerOf(n, id) })]
		a := p.Attach("v", HostA)
		before := stale.Parts.Catalog.State()
		p.Ok(ErrorOf(p.First.DetachVolume(t.Context(), "v", HostA)))
		s, err := client.Dial(t.Context(), LoginOptions(a, stale.Parts.Front.Addresses()[0]))
		p.Ok(err)
		defer s.Kill()
		write := []byte{0x2A, 0, 0, 0, 0, 0, 0, 0, 1, 0}
		Until(t, "the stale node forwards a write", func() bool {
			stale.Parts.Front.Publish(before, []string{a.Target}, func(id uuid.UUID) *scsi.LogicalUnit { return stale.VolumeByID(id).Unit })
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			defer cancel()
			reply, err := s.Execute(ctx, a.LUN, write, Filled(2)[:512], nil)
			return err != nil || reply.Status != client.CheckCondition
		})
		p.Holds("v", 0)
	})
}

// Each call is cancelled at a random moment, and then repeated on another node.
func TestAttachCyclesLeaveNothing(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		cycles := testtier.System.Pick(40, 200)
		p.Create("v")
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
				return ErrorOf(p.Nodes[0].AttachVolume(ctx, "v", HostA, api.AttachVolume{}))
			})
			used[p.Attach("v", HostA).LUN] = true
			interrupt(func(ctx context.Context) error { return ErrorOf(p.Nodes[0].DetachVolume(ctx, "v", HostA)) })
			p.Ok(ErrorOf(p.Last.DetachVolume(p.Context(), "v", HostA)))
		}
		targets, err := p.First.Targets(p.Context())
		if err != nil || len(used) != cycles || len(targets) != 1 || len(targets[0].LUNs) != 0 || len(targets[0].ACLs) != 1 {
			p.Errorf("%d numbers were used; left: %+v, %v", len(used), targets, err)
		}
		p.Ok(p.First.DeleteVolume(p.Context(), "v", api.DeleteVolume{Purge: true}))
	})
}

func TestAttachmentsSurviveExportAndImport(t *testing.T) {
	t.Parallel()
	p := NewPlatform(t, StartNode(t, NodeConfig(t)))
	ctx, exclusive := t.Context(), api.AttachVolume{Exclusive: true}
	p.Create("v")
	was, err := p.First.AttachVolume(ctx, "v", HostA, exclusive)
	p.Ok(err)
	export, err := p.First.ExportConfig(ctx, api.ExportConfig{})
	p.Ok(err)
	p.Ok(p.First.DeleteTarget(ctx, was.Target))
	if done, err := p.First.ImportConfig(ctx, api.ImportConfig{Export: export}); err != nil || len(done.Warnings) != 1 {
		t.Fatalf("%+v, %v", done, err)
	}
	p.Fails(api.ReasonVolumeAttached, ErrorOf(p.First.AttachVolume(ctx, "v", HostB, api.AttachVolume{})))
	a, err := p.First.AttachVolume(ctx, "v", HostA, exclusive)
	if err != nil || a.Target != was.Target || a.LUN != was.LUN {
		t.Fatalf("%+v, %v", a, err)
	}
	p.Open(LoginOptions(a, a.Portals[0].Address), a.LUN)

	p.Ok(p.First.DeleteTarget(ctx, p.Attach(p.Create("w").Name, HostB).Target))
	export.Targets[0].Name = IQN
	p.Fails("invalid", ErrorOf(p.First.ImportConfig(ctx, api.ImportConfig{Export: export})))
}

func TestAttachNeedsFormatLevel4(t *testing.T) {
	t.Parallel()
	p := NewPlatform(t, StartNode(t, NodeConfig(t)))
	p.Create("v")
	p.Ok(catalog.SetLevel(p.Nodes[0].Parts.Catalog, 3))
	p.Fails(api.ReasonUpgradeIncomplete, ErrorOf(p.First.AttachVolume(t.Context(), "v", HostA, api.AttachVolume{})))
}
