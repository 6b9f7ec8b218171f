package gateway

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// These tests check the simulated world itself.

func worldDisk(n *simNode, r api.CreateVolume) *simDisk {
	w := n.site.w
	r.Name, r.SizeBytes, r.Target, r.LUN = "v", 1<<20, iqn, new(0)
	noError(w.t, errorOf(n.client.CreateVolume(w.t.Context(), r)))
	session, err := w.newHost(initiator).login(n, iqn)
	noError(w.t, err)
	d, err := session.attach(0)
	noError(w.t, err)
	return d
}

func (d *simDisk) mustFill(b byte) {
	t := d.session.host.w.t
	t.Helper()
	noError(t, d.write(0, bytes.Repeat([]byte{b}, 8192), true))
}

func (d *simDisk) mustHoldAt(n *simNode, b byte) {
	w := n.site.w
	w.t.Helper()
	noError(w.t, d.session.reconnect(n))
	if got, err := d.read(0, 8192); err != nil || !bytes.Equal(got, bytes.Repeat([]byte{b}, 8192)) {
		w.t.Fatalf("%s serves %.8q (%v), want %c\n%s", n.name, got, err, b, w.logs())
	}
}

func TestWorldCrashInMidCommand(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, b := w.t, w.newBucket("first")
		site := w.newSite("a", siteOptions{bucket: b, level: 4})
		n, link := site.nodes[0], site.link(b)
		d := worldDisk(n, api.CreateVolume{})
		d.mustFill('a')
		crashed := n.gateway()
		link.intercept(func(op objectstore.Op, _ string) error {
			if op == objectstore.OpPut {
				n.crash()
				_, _ = crashed.CreateTarget(t.Context(), api.CreateTarget{Name: iqn + "late"})
			}
			return nil
		})
		link.changes.Store(0)
		if n.client.Drain(t.Context()) == nil {
			t.Fatal("a crashed node has answered")
		}
		link.heal()
		time.Sleep(time.Minute)
		if changes := link.changes.Load(); changes > 0 {
			t.Fatalf("a crashed node has made %d changes in the bucket", changes)
		}
		noError(t, n.start())
		d.mustHoldAt(n, 'a')
		if state := n.gateway().catalog.State(); len(state.Targets) != 1 || state.Level != 4 {
			t.Fatalf("catalogue after the crash: %+v", state)
		}
	})
}

func TestWorldPromotionInRolledBackBucket(t *testing.T) {
	runWorld(t, 2, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		o := siteOptions{bucket: w.newBucket("first"), keys: []string{strings.Repeat("1", 64)}}
		a, b := w.newSite("a", o), w.newSite("b", o)
		d := worldDisk(a.nodes[0], api.CreateVolume{})
		noError(t, errorOf(a.client().PublishSite(ctx, api.PublishSite{})))
		a.link(o.bucket).flaky(0.2)
		d.mustFill('a')
		time.Sleep(10 * time.Minute)
		backup := o.bucket.backup()
		a.link(o.bucket).heal()
		noError(t, a.stop())
		noError(t, a.start())
		noError(t, a.nodes[0].reload())
		d.mustHoldAt(a.nodes[0], 'a')
		d.mustFill('b')
		noError(t, d.flush())
		noError(t, a.client().Drain(ctx))
		a.wipe()
		o.bucket.rollBack(backup)
		noError(t, errorOf(b.client().FollowSite(ctx, api.FollowSite{URL: o.bucket.url})))
		time.Sleep(10 * time.Minute)
		noError(t, errorOf(b.client().PromoteSite(ctx, api.PromoteSite{})))
		d.mustHoldAt(b.nodes[0], 'a')
	})
}

func TestWorldClusterFailsOver(t *testing.T) {
	runWorld(t, 3, func(w *simWorld) {
		t, b := w.t, w.newBucket("first")
		site := w.newSite("a", siteOptions{bucket: b, nodes: 3})
		d := worldDisk(site.nodes[0], api.CreateVolume{Ack: "quorum"})
		site.link(b).cut("") // only replication can keep the writes
		content := byte('a')
		for _, fail := range []func(*simNode){(*simNode).crash, func(n *simNode) { n.isolate(true) }} {
			for i, n := range site.nodes {
				content++
				d.mustFill(content)
				fail(n)
				time.Sleep(10 * time.Second)
				d.mustHoldAt(site.nodes[(i+1)%3], content)
				n.isolate(false)
				noError(t, site.start())
				time.Sleep(10 * time.Second)
			}
		}
		site.crash()
		site.link(b).heal()
		noError(t, site.start())
		for _, n := range site.nodes { // two of them forward the read
			d.mustHoldAt(n, content)
		}
	})
}
