package volumes

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestRevertKeepsEverythingButTheContent(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, mirror := w.T, w.T.Context(), w.NewBucket("second")
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3, Keys: []string{strings.Repeat("1", 64)}})
		c := site.Nodes[0].Client
		d := WorldDisk(site.Nodes[0], api.CreateVolume{Encrypt: true, Protected: true, HistorySeconds: 3600, Labels: &api.Labels{"tier": "gold"}})
		NoError(t, ErrorOf(c.AddHost(ctx, "db1", api.AddHost{Initiator: Initiator})))
		NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: mirror.URL})))
		NoError(t, ErrorOf(c.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "often", Select: &api.VolumeSelection{Labels: []string{"tier"}}, EverySeconds: 60, Keep: 1}})))
		d.MustFill('a')
		time.Sleep(time.Minute)
		r := api.RevertVolume{At: new(time.Now().In(time.FixedZone("", 5*3600+1800)))}
		time.Sleep(time.Minute)
		d.MustFill('b') // it is still dirty when the revert begins

		for _, n := range site.Nodes {
			d.MustHoldAt(n, 'b')
			MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", r)), api.ReasonVolumeInUse, "host db1")
		}
		idle := func() { d.Session.Close(); time.Sleep(time.Second) }
		idle()
		MustFailBecause(t, ErrorOf(c.RollbackVolume(ctx, "v", api.RollbackVolume{At: r.At})), api.ReasonVolumeProtected, "")
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{At: new(r.At.Add(-time.Hour))})), api.ReasonNotInHistory, "")
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "typo"})), api.ReasonSnapshotNotFound, "")
		done, err := site.Nodes[1].Client.RevertVolume(ctx, "v", r)
		NoError(t, err)
		if v := done.Volume; !v.Protected || v.Labels["tier"] != "gold" || len(v.Mappings) != 1 || v.History.Seconds != 3600 || v.NAA != d.NAA || done.AsOf.After(*r.At) {
			t.Fatalf("after the revert: %+v", done)
		}
		scanAgain(t, site.Nodes[2], d, 0).MustHoldAt(site.Nodes[2], 'a')
		idle()

		// The schedule neither stops nor expires the undo, and a late repeat still names it.
		time.Sleep(5 * time.Minute)
		again, err := c.RevertVolume(ctx, "v", r)
		if NoError(t, err); !again.Unchanged || again.Undo != done.Undo || time.Since(*again.Volume.Snapshots.LatestTime) > time.Minute {
			t.Fatalf("the repeat of %s: %+v", done.Undo, again)
		}
		NoError(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: done.Undo})))
		scanAgain(t, site.Nodes[0], d, 0).MustHoldAt(site.Nodes[0], 'b')
		idle()

		// The mirror alone has the reverted content and the way back.
		done, err = c.RevertVolume(ctx, "v", r)
		NoError(t, err)
		NoError(t, ErrorOf(c.WaitMirror(ctx, "m", api.WaitMirror{})))
		site.Wipe()
		other := w.NewSite("b", SiteOptions{Bucket: mirror, Keys: []string{strings.Repeat("1", 64)}})
		NoError(t, ErrorOf(other.Client().RestoreVolume(ctx, api.RestoreVolume{From: mirror.URL, Volume: "v", Force: true})))
		NoError(t, ErrorOf(other.Client().CreateTarget(ctx, api.CreateTarget{Name: IQN})))
		NoError(t, ErrorOf(other.Client().CloneVolume(ctx, "v", api.CloneVolume{Name: "undone", Snapshot: done.Undo})))
		WantFirstByte(other, "v", 1, 'a')
		WantFirstByte(other, "undone", 2, 'b')
	})
}

// A host may be logged in only to a node that the others cannot reach.
func TestRevertAsksAboutAnOfflineNode(t *testing.T) {
	RunWorld(t, 2, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})
		c, d := site.Nodes[0].Client, WorldDisk(site.Nodes[0], api.CreateVolume{})
		d.MustFill('a')
		NoError(t, ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		d.MustFill('b')
		d.MustHoldAt(site.Nodes[2], 'b')
		site.Nodes[2].Isolate(true)
		time.Sleep(time.Minute)
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})), api.ReasonNodeOffline, "--ignore-offline")
		r := api.RevertVolume{Snapshot: "s", IgnoreOffline: true}
		d.MustHoldAt(site.Nodes[1], 'b')
		MustFailBecause(t, ErrorOf(c.RevertVolume(ctx, "v", r)), api.ReasonVolumeInUse, "--logout")
		d.Session.Close()
		time.Sleep(time.Second)
		NoError(t, ErrorOf(c.RevertVolume(ctx, "v", r)))
		scanAgain(t, site.Nodes[1], d, 0).MustHoldAt(site.Nodes[1], 'a')
	})
}

func TestRevertNeedsItsFormatLevel(t *testing.T) {
	RunWorld(t, 3, func(w *SimWorld) {
		n := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Level: 5}).Nodes[0]
		WorldDisk(n, api.CreateVolume{})
		MustFailBecause(w.T, ErrorOf(n.Client.RevertVolume(w.T.Context(), "v", api.RevertVolume{Snapshot: "s"})), api.ReasonUpgradeIncomplete, "upgrade finalize")
	})
}
