package cluster

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
)

// Each volume journals notes when the cluster is founded, and no segment can be released before that.
func TestClusterInitWithFullJournal(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		const volumes = 120
		t, ctx := w.T, w.T.Context()
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")})
		first, link := site.Nodes[0], site.Link(site.Options.Bucket)
		site.AddNode()
		site.AddNode()
		for _, n := range site.Nodes { // as small for these volumes as the least allowed size is for 4,000
			n.Wipe()
			n.Cfg.Cache.Journal, n.Cfg.Cache.Segment, n.Cfg.Cache.DirtyBudget = 4*units.MiB, units.MiB, 4*units.MiB
			n.SyncDelay.Store(int64(time.Millisecond))
			NoError(t, n.Start())
		}
		for lun := range volumes {
			NoError(t, ErrorOf(first.Client.CreateVolume(ctx, api.CreateVolume{Name: fmt.Sprint("v", lun), SizeBytes: 1 << 20, Target: IQN, LUN: &lun})))
		}
		session, err := w.NewHost(Initiator).Login(first, IQN)
		NoError(t, err)
		link.Cut("")
		var disks []*SimDisk
		for lun := range volumes {
			d, err := session.Attach(lun)
			NoError(t, err)
			d.MustFill(byte(lun))
			disks = append(disks, d)
		}
		for i, full := 0, false; !full; i++ {
			full = disks[i%volumes].Write(8192, make([]byte, 8192), false) != nil
		}
		NoError(t, site.Start())
		NoError(t, session.Reconnect(first))
		for lun, d := range disks {
			if got, err := d.Read(0, 512); err != nil || !bytes.Equal(got, bytes.Repeat([]byte{byte(lun)}, 512)) {
				t.Fatalf("v%d is not served: %v\n%s", lun, err, w.Logs())
			}
		}
		link.Heal()
		PlacedSite{WorldSite: site}.Await("all replicas are in sync", func() bool { return site.Redundant() == nil })
		for _, d := range disks {
			d.MustFill('b')
		}
	})
}
