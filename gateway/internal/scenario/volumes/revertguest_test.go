package volumes

import (
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/initiator"
)

// startGuest opens an attached disk as QEMU does, in a session of its own.
func startGuest(site *WorldSite, a api.Attachment) *SimDisk {
	host := site.W.NewHost(a.Host)
	host.Chap, host.Guest = &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}, true
	session, err := host.Login(site.Nodes[len(site.Nodes)-1], a.Target)
	NoError(site.W.T, err)
	d, err := session.Attach(int(a.LUN))
	NoError(site.W.T, err)
	return d
}

// The operator follows the steps of a revert, but leaves the guest running.
func TestRunningGuestNeverReachesItsRevertedDisk(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		for _, reconnects := range []bool{false, true} {
			t.Run(fmt.Sprintf("%d nodes, reconnects %t", nodes, reconnects), func(t *testing.T) {
				RunWorld(t, 1, func(w *SimWorld) { revertUnderGuest(siteWithTwoVolumes(w, SiteOptions{Nodes: nodes}), reconnects) })
			})
		}
	}
}

func revertUnderGuest(site *WorldSite, reconnects bool) {
	t, ctx, c := site.W.T, site.W.T.Context(), site.Nodes[0].Client
	NoError(t, ErrorOf(c.AddHost(ctx, "kvm", api.AddHost{Initiator: SimPrefix + "kvm"})))
	attach := func(volume string, r api.AttachVolume) api.Attachment {
		a, err := c.AttachVolume(ctx, volume, "kvm", r)
		NoError(t, err)
		return a
	}
	detach := func() { NoError(t, ErrorOf(c.DetachVolume(ctx, "v", "kvm"))) }
	forgotten, neighbour := startGuest(site, attach("v", api.AttachVolume{})), startGuest(site, attach("other", api.AttachVolume{}))
	forgotten.MustFill('a')
	NoError(t, ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
	forgotten.MustFill('b')

	detach()
	NoError(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})))
	if reconnects {
		NoError(t, forgotten.Session.Reconnect(site.Nodes[0]))
	}
	moved := attach("v", api.AttachVolume{})
	second := startGuest(site, moved)
	mustBeRefusedEverywhere(t, site, forgotten)
	second.MustHoldAt(site.Nodes[0], 'a')
	if moved.FormerLUN == nil || *moved.FormerLUN != 0 {
		t.Fatalf("the reply does not name the former LUN: %+v", moved)
	}

	// Once the disk's guests are shut down, it keeps its number, although another guest runs.
	forgotten.Session.Close()
	second.Session.Close()
	time.Sleep(time.Second)
	detach()
	attach("v", api.AttachVolume{LUN: new(0)})
	detach()
	back := attach("v", api.AttachVolume{})
	if back.LUN != 0 || back.FormerLUN != nil {
		t.Fatalf("without its guests, the disk is attached as %+v", back)
	}
	startGuest(site, back).MustHoldAt(site.Nodes[0], 'a')
	neighbour.MustFill('o')
}
