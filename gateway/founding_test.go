package gateway

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
)

// Each volume journals notes when the cluster is founded, and no segment can be released before that.
func TestClusterInitWithFullJournal(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		const volumes = 120
		t, ctx := w.t, w.t.Context()
		site := w.newSite("a", siteOptions{bucket: w.newBucket("first")})
		first, link := site.nodes[0], site.link(site.options.bucket)
		site.addNode()
		site.addNode()
		for _, n := range site.nodes { // as small for these volumes as the least allowed size is for 4,000
			n.wipe()
			n.cfg.Cache.Journal, n.cfg.Cache.Segment, n.cfg.Cache.DirtyBudget = 4*units.MiB, units.MiB, 4*units.MiB
			n.syncDelay.Store(int64(time.Millisecond))
			noError(t, n.start())
		}
		for lun := range volumes {
			noError(t, errorOf(first.client.CreateVolume(ctx, api.CreateVolume{Name: fmt.Sprint("v", lun), SizeBytes: 1 << 20, Target: iqn, LUN: &lun})))
		}
		session, err := w.newHost(initiator).login(first, iqn)
		noError(t, err)
		link.cut("")
		var disks []*simDisk
		for lun := range volumes {
			d, err := session.attach(lun)
			noError(t, err)
			d.mustFill(byte(lun))
			disks = append(disks, d)
		}
		for i, full := 0, false; !full; i++ {
			full = disks[i%volumes].write(8192, make([]byte, 8192), false) != nil
		}
		noError(t, site.start())
		noError(t, session.reconnect(first))
		for lun, d := range disks {
			if got, err := d.read(0, 512); err != nil || !bytes.Equal(got, bytes.Repeat([]byte{byte(lun)}, 512)) {
				t.Fatalf("v%d is not served: %v\n%s", lun, err, w.logs())
			}
		}
		link.heal()
		placedSite{worldSite: site}.await("all replicas are in sync", func() bool { return site.redundant() == nil })
		for _, d := range disks {
			d.mustFill('b')
		}
	})
}
