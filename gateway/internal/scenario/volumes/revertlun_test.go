package volumes

import (
	"bytes"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/initiator"
)

// mustBeRefused writes through a device that the host has kept.
func mustBeRefused(t *testing.T, d *SimDisk, when string) {
	t.Helper()
	err := d.Write(0, bytes.Repeat([]byte{'!'}, 8192), true)
	status, ok := errors.AsType[*initiator.StatusError](err)
	if !ok || !status.Sense.Is(initiator.KeyIllegalRequest, 0x25, 0) {
		t.Fatalf("the write of %s %s: %v", d.Session.Host.Name, when, err)
	}
}

func mustBeRefusedEverywhere(t *testing.T, site *WorldSite, d *SimDisk) {
	t.Helper()
	for _, n := range site.Nodes {
		NoError(t, d.Session.Reconnect(n))
		mustBeRefused(t, d, "at "+n.Name)
	}
}

func revisionOf(t *testing.T, d *SimDisk) string {
	t.Helper()
	data := make([]byte, 254)
	NoError(t, d.Command([]byte{0x12, 0, 0, 0, 254, 0}, nil, data))
	return string(data[32:36])
}

// scanAgain creates a new device for a LUN.
func scanAgain(t *testing.T, n *SimNode, d *SimDisk, lun int) *SimDisk {
	t.Helper()
	NoError(t, d.Session.Reconnect(n))
	d, err := d.Session.Attach(lun)
	NoError(t, err)
	return d
}

// namedHostDisk gives a new host the volumes v and other, and returns its devices for them.
func namedHostDisk(site *WorldSite, name string) (v, other *SimDisk) {
	t, ctx, c := site.W.T, site.W.T.Context(), site.Nodes[0].Client
	NoError(t, ErrorOf(c.AddHost(ctx, name, api.AddHost{Initiator: SimPrefix + name})))
	NoError(t, ErrorOf(c.AttachVolume(ctx, "v", name, api.AttachVolume{})))
	a, err := c.AttachVolume(ctx, "other", name, api.AttachVolume{})
	NoError(t, err)
	host := site.W.NewHost(a.Host)
	host.Chap = &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}
	session, err := host.Login(site.Nodes[len(site.Nodes)-1], a.Target)
	NoError(t, err)
	v, err = session.Attach(0)
	NoError(t, err)
	other, err = session.Attach(1)
	NoError(t, err)
	return v, other
}

// siteWithTwoVolumes gives v to the first node, and other to the last. With both on one node, the
// cluster would move one a minute later, and interrupt whatever the test does then.
func siteWithTwoVolumes(w *SimWorld, o SiteOptions) *WorldSite {
	o.Bucket = w.NewBucket("first")
	site := w.NewSite("a", o)
	for _, name := range []string{"v", "other"} {
		NoError(w.T, ErrorOf(site.Client().CreateVolume(w.T.Context(), api.CreateVolume{Name: name, SizeBytes: 1 << 20})))
	}
	if n := len(site.Nodes); n > 1 {
		NoError(w.T, site.Client().MoveVolume(w.T.Context(), "other", api.MoveVolume{Node: site.Nodes[n-1].Name}))
	}
	return site
}

func mustAttachAt(site *WorldSite, host string, r api.AttachVolume, lun uint16) {
	t := site.W.T
	t.Helper()
	a, err := site.Client().AttachVolume(t.Context(), "v", host, r)
	if err != nil || a.LUN != lun {
		t.Fatalf("%s gets LUN %d (%v), want %d", host, a.LUN, err, lun)
	}
}

func cutPower(site *WorldSite) {
	for _, n := range site.Nodes {
		n.Crash()
	}
	for _, n := range site.Nodes {
		NoError(site.W.T, n.Start())
	}
	time.Sleep(time.Minute)
}

// Two hosts share a disk, and the operator follows the printed steps, but unmounts nothing.
func TestRevertedDiskReturnsAtItsLUN(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, powerCuts := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d nodes, power cuts %t", nodes, powerCuts), func(t *testing.T) {
				RunWorld(t, 1, func(w *SimWorld) { revertSharedDisk(siteWithTwoVolumes(w, SiteOptions{Nodes: nodes}), powerCuts) })
			})
		}
	}
}

func revertSharedDisk(site *WorldSite, powerCuts bool) {
	t, ctx, first := site.W.T, site.W.T.Context(), site.Nodes[0]
	between := func() {
		if powerCuts {
			cutPower(site)
		}
	}
	a, other := namedHostDisk(site, "a")
	b, _ := namedHostDisk(site, "b")
	other.MustFill('o')
	a.MustFill('a')
	NoError(t, ErrorOf(first.Client.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
	b.MustFill('b')
	revision := revisionOf(t, a)

	NoError(t, ErrorOf(first.Client.DetachAll(ctx, "v")))
	between()
	NoError(t, ErrorOf(first.Client.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})))
	between()
	mustAttachAt(site, "a", api.AttachVolume{}, 0)
	mustAttachAt(site, "b", api.AttachVolume{}, 0)
	between()
	if !powerCuts {
		mustBeRefused(t, a, "in its old session")
		other.MustFill('o')
	}
	mustBeRefusedEverywhere(t, site, a)
	if revisionOf(t, a) == revision || revisionOf(t, other) != revision {
		t.Errorf("the revision was %q, and is %q; that of the other disk is %q", revision, revisionOf(t, a), revisionOf(t, other))
	}

	// One host's scan admits only that host, and a repeated attach does not shut it out.
	a = scanAgain(t, first, a, 0)
	mustAttachAt(site, "a", api.AttachVolume{}, 0)
	between()
	mustBeRefusedEverywhere(t, site, b)
	for _, n := range site.Nodes {
		a.MustHoldAt(n, 'a')
		other.MustHoldAt(n, 'o')
	}
}

// Another host may write to a disk while it is detached.
func TestAttachingAgainRefusesTheOldDevice(t *testing.T) {
	RunWorld(t, 2, func(w *SimWorld) {
		t, ctx, site := w.T, w.T.Context(), siteWithTwoVolumes(w, SiteOptions{})
		d, _ := namedHostDisk(site, "a")
		detach := func() { NoError(t, ErrorOf(site.Client().DetachVolume(ctx, "v", "a"))) }
		for host, r := range map[string]api.AttachVolume{"a": {}, SimPrefix + "a": {LUN: new(0)}} {
			detach()
			mustAttachAt(site, host, r, 0)
			mustBeRefused(t, d, "after an attach to "+host)
			d = scanAgain(t, site.Nodes[0], d, 0)
			d.MustFill('a')
		}

		// A driver gets a fresh number. The latest one returns, unless it is taken.
		detach()
		mustAttachAt(site, SimPrefix+"a", api.AttachVolume{}, 2)
		detach()
		mustAttachAt(site, "a", api.AttachVolume{}, 2)
		detach()
		NoError(t, ErrorOf(site.Client().DetachVolume(ctx, "other", "a")))
		NoError(t, ErrorOf(site.Client().AttachVolume(ctx, "other", "a", api.AttachVolume{LUN: new(2)})))
		mustAttachAt(site, "a", api.AttachVolume{}, 0)
	})
}

func TestDiskGetsAFreshLUNBelowLevel8(t *testing.T) {
	RunWorld(t, 3, func(w *SimWorld) {
		t, site := w.T, siteWithTwoVolumes(w, SiteOptions{Level: 7})
		d, _ := namedHostDisk(site, "a")
		NoError(t, ErrorOf(site.Client().DetachVolume(t.Context(), "v", "a")))
		mustAttachAt(site, "a", api.AttachVolume{}, 2)
		mustBeRefused(t, d, "at the old number")
	})
}

// The gateway sees no session of a host whose path is down, so the revert needs no detach.
func TestRevertRefusesAHostThatWasDisconnected(t *testing.T) {
	RunWorld(t, 4, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})
		c, d := site.Nodes[0].Client, WorldDisk(site.Nodes[0], api.CreateVolume{})
		r := api.RevertVolume{Snapshot: "s", IgnoreOffline: true}
		d.MustFill('a')
		NoError(t, ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		d.MustFill('b')

		// A refused revert leaves the host alone.
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", r)), api.ReasonVolumeInUse, "")
		d.MustHoldAt(site.Nodes[2], 'b')

		// The host's node misses the revert, and keeps the session.
		site.Nodes[2].Isolate(true)
		time.Sleep(time.Minute)
		NoError(t, ErrorOf(c.RevertVolume(ctx, "v", r)))
		site.Nodes[2].Isolate(false)
		for range 40 {
			if d.Write(0, make([]byte, 8192), true) == nil {
				t.Fatal("a node that has just returned accepts the old device")
			}
			time.Sleep(250 * time.Millisecond)
		}
		mustBeRefusedEverywhere(t, site, d)
		d = scanAgain(t, site.Nodes[1], d, 0)
		d.MustHoldAt(site.Nodes[2], 'a')

		// The same holds for a LUN that is unmapped during the revert.
		d.MustFill('c')
		NoError(t, c.UnmapLUN(ctx, IQN, 0))
		NoError(t, ErrorOf(c.RevertVolume(ctx, "v", r)))
		NoError(t, ErrorOf(c.MapLUN(ctx, IQN, api.MapLUN{Volume: "v", LUN: new(0)})))
		mustBeRefusedEverywhere(t, site, d)
		scanAgain(t, site.Nodes[0], d, 0).MustHoldAt(site.Nodes[1], 'a')
	})
}
