package volumes

import (
	"bytes"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/iser/initiator"
)

var releasedRevert = api.RevertVolume{Snapshot: "s", Released: true}

// hostWithSnapshot returns a named host's devices. v holds b, and its snapshot s holds a.
func hostWithSnapshot(w *SimWorld, o SiteOptions) (site *WorldSite, v, other *SimDisk) {
	site = siteWithTwoVolumes(w, o)
	v, other = namedHostDisk(site, "kvm")
	v.MustFill('a')
	NoError(w.T, ErrorOf(site.Client().CreateSnapshot(w.T.Context(), "v", api.CreateSnapshot{Name: "s"})))
	v.MustFill('b')
	return site, v, other
}

// The operator says that the disk is released, but the host has kept its device.
func TestReleasedRevertRefusesOldDevices(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			RunWorld(t, 1, func(w *SimWorld) {
				t, ctx := w.T, w.T.Context()
				site, v, other := hostWithSnapshot(w, SiteOptions{Nodes: nodes})
				c, revision := site.Nodes[0].Client, revisionOf(t, v)
				MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})), api.ReasonVolumeInUse, "--released")
				NoError(t, ErrorOf(c.RevertVolume(ctx, "v", releasedRevert)))
				mustBeRefused(t, v, "in its old session")
				other.MustFill('o')
				if revisionOf(t, v) == revision {
					t.Error("the host cannot tell that its device is outdated")
				}
				cutPower(site)
				mustBeRefusedEverywhere(t, site, v)
				scanAgain(t, site.Nodes[0], v, 0).MustHoldAt(site.Nodes[0], 'a')
			})
		})
	}
}

// revertBeside runs a released revert, and calls meanwhile while that watches for writes.
func revertBeside(site *WorldSite, meanwhile func() error) error {
	t := site.W.T
	var other sync.WaitGroup
	defer other.Wait()
	other.Go(func() {
		time.Sleep(5 * time.Second)
		if err := meanwhile(); err != nil {
			t.Error(err)
		}
	})
	return ErrorOf(site.Client().RevertVolume(t.Context(), "v", releasedRevert))
}

func TestReleasedRevertSparesAGuestThatWrites(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t := w.T
		site, v, _ := hostWithSnapshot(w, SiteOptions{Nodes: 3})
		const writeSame, unmapBit = 0x93, 0x08
		discard := v.Cdb16(writeSame, 0, 8192)
		discard[1] = unmapBit
		write := func() error { return v.Write(0, make([]byte, 4096), true) }
		for _, change := range []func() error{
			func() error { time.Sleep(4 * time.Second); return write() },
			func() error { return v.Command(v.Cdb16(writeSame, 0, 8192), bytes.Repeat([]byte{'s'}, 512), nil) },
			func() error { return v.Command(discard, make([]byte, 512), nil) },
		} {
			MustFailBecause(t, revertBeside(site, change), api.ReasonVolumeInUse, "still being written")
		}

		// The write goes to another owner, where the first cannot count it.
		err := revertBeside(site, func() error {
			move := func(n *SimNode) error {
				return site.Client().MoveVolume(t.Context(), "v", api.MoveVolume{Node: n.Name})
			}
			return errors.Join(move(site.Nodes[1]), write(), move(site.Nodes[0]))
		})
		if api.CodeOf(err) != api.CodeUnavailable {
			t.Errorf("a revert across two moves: %v", err)
		}
		v.MustFill('c')

		time.Sleep(time.Minute)
		began := time.Now()
		NoError(t, ErrorOf(site.Client().RevertVolume(t.Context(), "v", releasedRevert)))
		if took := time.Since(began); took >= 10*time.Second {
			t.Errorf("the revert of a long stopped guest has waited for %v", took)
		}
	})
}

// Schedules, history and collection add records to a volume's log while no host writes.
func TestReleasedRevertTakesNoSnapshotForAWrite(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			site, v, _ := hostWithSnapshot(w, SiteOptions{Nodes: nodes})
			NoError(w.T, revertBeside(site, func() error {
				return ErrorOf(site.Client().CreateSnapshot(w.T.Context(), "v", api.CreateSnapshot{Name: "hourly"}))
			}))
			scanAgain(w.T, site.Nodes[0], v, 0).MustHoldAt(site.Nodes[0], 'a')
		})
	}
}

// Only a host's steps replace its old devices, so other initiators are not excused.
func TestReleasedRevertNeedsNamedHostsAndLevel9(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		site, v, _ := hostWithSnapshot(w, SiteOptions{Level: 8})
		c := site.Client()
		releaseSteps := func() int {
			steps, err := c.HostSteps(ctx, "v", api.ChangeRelease, "")
			NoError(t, err)
			return len(steps)
		}
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", releasedRevert)), api.ReasonUpgradeIncomplete, "level 9")
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})), api.ReasonVolumeInUse, "volume detach v kvm")
		before := releaseSteps()
		NoError(t, ErrorOf(c.FinalizeUpgrade(ctx)))
		finalized := releaseSteps()

		a, err := c.AttachVolume(ctx, "v", SimPrefix+"unnamed", api.AttachVolume{})
		NoError(t, err)
		host := w.NewHost(a.Host)
		host.Chap = &initiator.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}
		NoError(t, ErrorOf(host.Login(site.Nodes[0], a.Target)))
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", releasedRevert)), api.ReasonVolumeInUse, "unnamed")
		if shared := releaseSteps(); before != 0 || finalized != 1 || shared != 0 {
			t.Errorf("steps to release the disk: %d at level 8, %d at level 9, %d with an unnamed host", before, finalized, shared)
		}
		v.MustHoldAt(site.Nodes[0], 'b')
	})
}

func TestStoppedQEMUGuestIsRevertedBesideItsNeighbour(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		site := siteWithTwoVolumes(w, SiteOptions{Nodes: 3})
		c := site.Nodes[0].Client
		NoError(t, ErrorOf(c.AddHost(ctx, "kvm", api.AddHost{Initiator: SimPrefix + "kvm", Kind: "qemu"})))
		a := attachWith(t, c, "v", "kvm", "")
		guest, neighbour := startGuest(site, a), startGuest(site, attachWith(t, c, "other", "kvm", ""))
		guest.MustFill('a')
		NoError(t, ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		guest.MustFill('b')
		time.Sleep(time.Minute)
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", releasedRevert)), api.ReasonVolumeInUse, "shut its guest down")
		NoError(t, guest.Session.Reconnect(site.Nodes[0])) // it has not named its LUN since
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", releasedRevert)), api.ReasonVolumeInUse, "shut its guest down")

		guest.Session.Close()
		time.Sleep(time.Second)
		NoError(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})))
		neighbour.MustFill('o')
		startGuest(site, a).MustHoldAt(site.Nodes[0], 'a')
	})
}

func TestRevertWaitsForGuestsOfARestartedNode(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			site := siteWithTwoVolumes(w, SiteOptions{Nodes: nodes})
			c, portal := site.Nodes[0].Client, site.Nodes[nodes-1]
			NoError(t, ErrorOf(c.AddHost(ctx, "kvm", api.AddHost{Initiator: SimPrefix + "kvm", Kind: "libvirt"})))
			guest := startGuest(site, attachWith(t, c, "v", "kvm", ""))
			NoError(t, ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
			guest.MustFill('b')
			time.Sleep(time.Minute)
			portal.Crash()
			NoError(t, portal.Start())
			var returning sync.WaitGroup
			defer returning.Wait()
			returning.Go(func() {
				time.Sleep(30 * time.Second)
				if err := guest.Session.Reconnect(portal); err != nil {
					t.Error(err)
				}
			})
			time.Sleep(15 * time.Second)
			MustFailBecause(t, ErrorOf(site.Nodes[0].Client.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})), api.ReasonVolumeInUse, "shut its guest down")
		})
	}
}
