package gateway

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/testtier"
)

// Each of three nodes owns a hot set of 75 % of its cache.
func TestWarmingSparesOwnedHotData(t *testing.T) {
	testtier.SlowUnderRace(t)
	const size, step = 6 << 20, 256 << 10
	runWorld(t, 1, func(w *simWorld) {
		t := w.t
		site := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3})
		noError(t, site.stop())
		for _, n := range site.nodes {
			n.cfg.Cache.ReadCache = 8 << 20 // below the smallest setting, to keep the test short
		}
		noError(t, site.start())
		for i, n := range site.nodes {
			noError(t, errorOf(n.client.CreateVolume(t.Context(), api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: size, Target: iqn, LUN: &i})))
			session, err := w.newHost(fmt.Sprint(initiator, i)).login(n, iqn)
			noError(t, err)
			d, err := session.attach(i)
			noError(t, err)
			for off := int64(0); off < size; off += step {
				noError(t, d.write(off, bytes.Repeat([]byte("hot data"), step/8), false))
			}
			time.Sleep(20 * time.Second) // earlier volumes are warmed here, and must give way
			for pass := 0; n.gateway().engine.CacheUsage().Hot < size*95/100; pass++ {
				if pass == 30 {
					t.Fatalf("the data of %s does not become hot: %+v", n.name, n.gateway().engine.CacheUsage())
				}
				for off := int64(0); off < size; off += step {
					noError(t, errorOf(d.read(off, step)))
				}
				time.Sleep(5 * time.Second)
			}
		}
		time.Sleep(time.Minute)
		for _, n := range site.nodes {
			raft, usage := n.gateway().member.Raft, n.gateway().engine.CacheUsage()
			for _, v := range n.gateway().engine.Volumes() {
				switch hot := v.HotBytes(); raft.ID() {
				case raft.State().Configuration(v.ID()).Owner:
					if hot < size*95/100 {
						t.Errorf("owner %s has %d of %d hot bytes", n.name, hot, size)
					}
				case raft.Successor(v.ID()):
					if usage.Warm < usage.Capacity/10 {
						t.Errorf("successor %s does not use its spare room: %+v", n.name, usage)
					}
				default:
					if hot > 0 {
						t.Errorf("%s is no successor, but keeps %d bytes warm", n.name, hot)
					}
				}
			}
		}
	})
}

// Three nodes restore encrypted disks, and each fills its cache from a disk of its own. A guest then boots
// on each node in turn.
func TestGuestBootsOnEachNode(t *testing.T) {
	testtier.System.Only(t)
	testtier.SlowUnderRace(t)
	const cacheBytes, region = 192 << 20, 256 << 10
	boot, err := blocktrace.Recorded("debian-boot")
	noError(t, err)
	scan, content := blocktrace.Sequential(0, cacheBytes, region), bytes.Repeat([]byte("contents"), 4<<20/8)
	traces := []blocktrace.Trace{scan, scan, scan, boot}
	runWorld(t, 1, func(w *simWorld) {
		t, host := w.t, w.newHost(initiator)
		attach := func(n *simNode, lun int) *simDisk {
			session, err := host.login(n, iqn)
			noError(t, err)
			d, err := session.attach(lun)
			noError(t, err)
			return d
		}
		play := func(n *simNode, lun int) int {
			d := attach(n, lun)
			defer d.session.close()
			res, err := traces[lun].Replay(func(off, length int64) error {
				got, err := d.read(off, int(length))
				if err == nil && !bytes.HasPrefix(content, got) {
					err = fmt.Errorf("wrong data at byte %d", off)
				}
				return err
			})
			noError(t, err)
			return res.Waits
		}
		options := siteOptions{
			bucket: w.newBucket("first"), keys: []string{strings.Repeat("1f", 32)},
			configure: func(c *config.Config) { c.Cache.ReadCache = units.Size(cacheBytes) },
		}
		first := w.newSite("a", options)
		for lun, trace := range traces {
			name := fmt.Sprint("v", lun)
			noError(t, errorOf(first.client().CreateVolume(t.Context(), api.CreateVolume{Name: name, SizeBytes: 3 << 30, BlockSize: 512, Encrypt: true, Target: iqn, LUN: &lun})))
			d := attach(first.nodes[0], lun)
			for _, off := range trace.Regions(region) {
				noError(t, d.write(off, content[:region], false))
			}
			d.session.close()
		}
		time.Sleep(30 * time.Second)
		first.wipe()

		options.nodes = 3
		site := w.newSite("b", options)
		noError(t, errorOf(site.client().PromoteSite(t.Context(), api.PromoteSite{Rebuild: &api.RebuildSite{}, Force: true})))
		move := func(lun int, to *simNode) {
			noError(t, to.client.MoveVolume(t.Context(), fmt.Sprint("v", lun), api.MoveVolume{Node: to.name, TimeoutSeconds: 60}))
		}
		for lun, n := range site.nodes {
			move(lun, n)
			if play(n, lun); n.gateway().engine.CacheUsage().Used < cacheBytes*9/10 {
				t.Fatalf("the cache of %s is not full", n.name)
			}
		}
		move(3, site.nodes[0])
		if waits := play(site.nodes[0], 3); waits < 100 {
			t.Fatalf("the first boot was not cold: %d waits", waits)
		}
		time.Sleep(45 * time.Second)
		site.nodes[0].crash()
		time.Sleep(10 * time.Second)
		v, err := site.nodes[1].client.Volume(t.Context(), "v3")
		noError(t, err)
		owner := slices.IndexFunc(site.nodes, func(n *simNode) bool { return n.name == v.OwnerName })
		afterFailover := play(site.nodes[owner], 3)
		move(3, site.nodes[3-owner])
		afterMove := play(site.nodes[3-owner], 3)
		if t.Logf("%d waits after a failover, and %d after a move", afterFailover, afterMove); max(afterFailover, afterMove) > 30 {
			t.Error("want at most 30")
		}
	})
}
