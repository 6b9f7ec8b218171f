package simulation

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// These tests check the simulated world itself.

func TestWorldCrashInMidCommand(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, b := w.T, w.NewBucket("first")
		site := w.NewSite("a", SiteOptions{Bucket: b, Level: 4})
		n, link := site.Nodes[0], site.Link(b)
		d := WorldDisk(n, api.CreateVolume{})
		d.MustFill('a')
		crashed := n.Gateway()
		link.Intercept(func(op objectstore.Op, _ string) error {
			if op == objectstore.OpPut {
				n.Crash()
				_, _ = crashed.CreateTarget(t.Context(), api.CreateTarget{Name: IQN + "late"})
			}
			return nil
		})
		link.Changes.Store(0)
		if n.Client.Drain(t.Context()) == nil {
			t.Fatal("a crashed node has answered")
		}
		link.Heal()
		time.Sleep(time.Minute)
		if changes := link.Changes.Load(); changes > 0 {
			t.Fatalf("a crashed node has made %d changes in the bucket", changes)
		}
		NoError(t, n.Start())
		d.MustHoldAt(n, 'a')
		if state := n.Gateway().Parts.Catalog.State(); len(state.Targets) != 1 || state.Level != 4 {
			t.Fatalf("catalogue after the crash: %+v", state)
		}
	})
}

func TestWorldPromotionInRolledBackBucket(t *testing.T) {
	RunWorld(t, 2, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		o := SiteOptions{Bucket: w.NewBucket("first"), Keys: []string{strings.Repeat("1", 64)}}
		a, b := w.NewSite("a", o), w.NewSite("b", o)
		d := WorldDisk(a.Nodes[0], api.CreateVolume{})
		NoError(t, ErrorOf(a.Client().PublishSite(ctx, api.PublishSite{})))
		a.Link(o.Bucket).Flaky(0.2)
		d.MustFill('a')
		time.Sleep(10 * time.Minute)
		backup := o.Bucket.Backup()
		a.Link(o.Bucket).Heal()
		NoError(t, a.Stop())
		NoError(t, a.Start())
		NoError(t, a.Nodes[0].Reload())
		d.MustHoldAt(a.Nodes[0], 'a')
		d.MustFill('b')
		NoError(t, d.Flush())
		NoError(t, a.Client().Drain(ctx))
		a.Wipe()
		o.Bucket.RollBack(backup)
		NoError(t, ErrorOf(b.Client().FollowSite(ctx, api.FollowSite{URL: o.Bucket.URL})))
		time.Sleep(10 * time.Minute)
		NoError(t, ErrorOf(b.Client().PromoteSite(ctx, api.PromoteSite{})))
		d.MustHoldAt(b.Nodes[0], 'a')
	})
}

func TestWorldClusterFailsOver(t *testing.T) {
	RunWorld(t, 3, func(w *SimWorld) {
		t, b := w.T, w.NewBucket("first")
		site := w.NewSite("a", SiteOptions{Bucket: b, Nodes: 3})
		d := WorldDisk(site.Nodes[0], api.CreateVolume{Ack: "quorum"})
		site.Link(b).Cut("") // only replication can keep the writes
		content := byte('a')
		for _, fail := range []func(*SimNode){(*SimNode).Crash, func(n *SimNode) { n.Isolate(true) }} {
			for i, n := range site.Nodes {
				content++
				d.MustFill(content)
				fail(n)
				time.Sleep(10 * time.Second)
				d.MustHoldAt(site.Nodes[(i+1)%3], content)
				n.Isolate(false)
				NoError(t, site.Start())
				time.Sleep(10 * time.Second)
			}
		}
		site.Crash()
		site.Link(b).Heal()
		NoError(t, site.Start())
		for _, n := range site.Nodes { // two of them forward the read
			d.MustHoldAt(n, content)
		}
	})
}
