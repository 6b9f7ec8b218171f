package cluster

import (
	"bytes"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/testtier"
)

// Each of three nodes owns a hot set of 75 % of its cache.
func TestWarmingSparesOwnedHotData(t *testing.T) {
	testtier.SlowUnderRace(t)
	const size, step = 6 << 20, 256 << 10
	RunWorld(t, 1, func(w *SimWorld) {
		t := w.T
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})
		NoError(t, site.Stop())
		for _, n := range site.Nodes {
			n.Cfg.Cache.ReadCache = 8 << 20 // below the smallest setting, to keep the test short
		}
		NoError(t, site.Start())
		for i, n := range site.Nodes {
			NoError(t, ErrorOf(n.Client.CreateVolume(t.Context(), api.CreateVolume{Name: fmt.Sprint("v", i), SizeBytes: size, Target: IQN, LUN: &i})))
			session, err := w.NewHost(fmt.Sprint(Initiator, i)).Login(n, IQN)
			NoError(t, err)
			d, err := session.Attach(i)
			NoError(t, err)
			for off := int64(0); off < size; off += step {
				NoError(t, d.Write(off, bytes.Repeat([]byte("hot data"), step/8), false))
			}
			time.Sleep(20 * time.Second) // earlier volumes are warmed here, and must give way
			for pass := 0; n.Gateway().Parts.Engine.CacheUsage().Hot < size*95/100; pass++ {
				if pass == 30 {
					t.Fatalf("the data of %s does not become hot: %+v", n.Name, n.Gateway().Parts.Engine.CacheUsage())
				}
				for off := int64(0); off < size; off += step {
					NoError(t, ErrorOf(d.Read(off, step)))
				}
				time.Sleep(5 * time.Second)
			}
		}
		time.Sleep(time.Minute)
		for _, n := range site.Nodes {
			raft, usage := n.Gateway().Parts.Member.Raft, n.Gateway().Parts.Engine.CacheUsage()
			for _, v := range n.Gateway().Parts.Engine.Volumes() {
				switch hot := v.HotBytes(); raft.ID() {
				case raft.State().Configuration(v.ID()).Owner:
					if hot < size*95/100 {
						t.Errorf("owner %s has %d of %d hot bytes", n.Name, hot, size)
					}
				case raft.Successor(v.ID()):
					if usage.Warm < usage.Capacity/10 {
						t.Errorf("successor %s does not use its spare room: %+v", n.Name, usage)
					}
				default:
					if hot > 0 {
						t.Errorf("%s is no successor, but keeps %d bytes warm", n.Name, hot)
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
	NoError(t, err)
	scan, content := blocktrace.Sequential(0, cacheBytes, region), bytes.Repeat([]byte("contents"), 4<<20/8)
	traces := []blocktrace.Trace{scan, scan, scan, boot}
	RunWorld(t, 1, func(w *SimWorld) {
		t, host := w.T, w.NewHost(Initiator)
		attach := func(n *SimNode, lun int) *SimDisk {
			session, err := host.Login(n, IQN)
			NoError(t, err)
			d, err := session.Attach(lun)
			NoError(t, err)
			return d
		}
		play := func(n *SimNode, lun int) int {
			d := attach(n, lun)
			defer d.Session.Close()
			res, err := traces[lun].Replay(func(off, length int64) error {
				got, err := d.Read(off, int(length))
				if err == nil && !bytes.HasPrefix(content, got) {
					err = fmt.Errorf("wrong data at byte %d", off)
				}
				return err
			})
			NoError(t, err)
			return res.Waits
		}
		options := SiteOptions{
			Bucket: w.NewBucket("first"), Keys: []string{strings.Repeat("1f", 32)},
			Configure: func(c *config.Config) { c.Cache.ReadCache = units.Size(cacheBytes) },
		}
		first := w.NewSite("a", options)
		for lun, trace := range traces {
			name := fmt.Sprint("v", lun)
			NoError(t, ErrorOf(first.Client().CreateVolume(t.Context(), api.CreateVolume{Name: name, SizeBytes: 3 << 30, BlockSize: 512, Encrypt: true, Target: IQN, LUN: &lun})))
			d := attach(first.Nodes[0], lun)
			for _, off := range trace.Regions(region) {
				NoError(t, d.Write(off, content[:region], false))
			}
			d.Session.Close()
		}
		time.Sleep(30 * time.Second)
		first.Wipe()

		options.Nodes = 3
		site := w.NewSite("b", options)
		NoError(t, ErrorOf(site.Client().PromoteSite(t.Context(), api.PromoteSite{Rebuild: &api.RebuildSite{}, Force: true})))
		move := func(lun int, to *SimNode) {
			NoError(t, to.Client.MoveVolume(t.Context(), fmt.Sprint("v", lun), api.MoveVolume{Node: to.Name, TimeoutSeconds: 60}))
		}
		for lun, n := range site.Nodes {
			move(lun, n)
			if play(n, lun); n.Gateway().Parts.Engine.CacheUsage().Used < cacheBytes*9/10 {
				t.Fatalf("the cache of %s is not full", n.Name)
			}
		}
		move(3, site.Nodes[0])
		if waits := play(site.Nodes[0], 3); waits < 100 {
			t.Fatalf("the first boot was not cold: %d waits", waits)
		}
		time.Sleep(45 * time.Second)
		site.Nodes[0].Crash()
		time.Sleep(10 * time.Second)
		v, err := site.Nodes[1].Client.Volume(t.Context(), "v3")
		NoError(t, err)
		owner := slices.IndexFunc(site.Nodes, func(n *SimNode) bool { return n.Name == v.OwnerName })
		afterFailover := play(site.Nodes[owner], 3)
		move(3, site.Nodes[3-owner])
		afterMove := play(site.Nodes[3-owner], 3)
		if t.Logf("%d waits after a failover, and %d after a move", afterFailover, afterMove); max(afterFailover, afterMove) > 30 {
			t.Error("want at most 30")
		}
	})
}
