package cluster

import (
	"bytes"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestSingleNodeOutlastsFullDisk(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, n := w.T, w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")}).Nodes[0]
		d := WorldDisk(n, api.CreateVolume{})
		d.MustFill('a')
		n.DiskFull.Store(true)
		_ = d.Write(8192, make([]byte, 4096), true) // the host gives up
		time.Sleep(3 * time.Minute)
		g := n.Gateway()
		if !n.ReportsFullDisk(n) || g.Parts.Unhealthy() != "" || g.Parts.Unready(g.Parts.Fleet.Topology) != "journal disk full" {
			t.Errorf("while the disk is full: unhealthy %q, unready %q\n%s", g.Parts.Unhealthy(), g.Parts.Unready(g.Parts.Fleet.Topology), w.Logs())
		}
		n.DiskFull.Store(false)
		time.Sleep(30 * time.Second)
		d.MustHoldAt(n, 'a')
		if n.ReportsFullDisk(n) {
			t.Error("the problem has stayed open")
		}

		n.DiskFull.Store(true)
		time.AfterFunc(3*time.Second, func() { n.DiskFull.Store(false) })
		if d.MustFill('b'); n.DiskFull.Load() {
			t.Error("a write was acknowledged while the disk was full")
		}
		n.Crash()
		NoError(t, n.Start())
		d.MustHoldAt(n, 'b')
	})
}

func TestClusterOutlastsFullDisks(t *testing.T) {
	runSlowSite(t, func(t *testing.T, s slowSite) {
		owner, other := s.OwnerAndOther("v")
		NoError(t, s.disk.Session.Reconnect(other))
		owner.DiskFull.Store(true)
		s.awaitWrite(other, time.Minute)
		s.disk.MustFill('b')
		if time.Sleep(20 * time.Second); !owner.ReportsFullDisk(owner) || !other.ReportsFullDisk(owner) {
			t.Errorf("no problem names the full disk\n%s", s.W.Logs())
		}

		for _, n := range s.Nodes {
			n.DiskFull.Store(true)
		}
		if err := s.disk.Write(16384, bytes.Repeat([]byte{'x'}, 4096), true); err == nil {
			t.Error("a write was acknowledged while all disks were full")
		}
		time.Sleep(30 * time.Second)
		for _, n := range s.Nodes {
			n.DiskFull.Store(false)
		}
		s.awaitWrite(owner, time.Minute)
		// Two nodes suffice for that write. The third ends its sessions until its journal tries again.
		Until(t, "the other journal has room", func() bool { return other.Gateway().Parts.Engine.JournalStalled() == 0 })
		Until(t, "it has a lease, and so accepts logins", func() bool { return s.disk.Session.Reconnect(other) == nil })
		s.disk.MustHoldAt(other, 'b')
		time.Sleep(time.Minute)
		s.expect(t, 3)

		s.disk.MustFill('c')
		s.CutPower()
		s.awaitWrite(owner, time.Minute)
		s.disk.MustHoldAt(owner, 'c')
	})
}
