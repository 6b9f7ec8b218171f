package gateway

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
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
