package gateway

import (
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func mustFailBecause(t *testing.T, err error, reason api.Reason, text string) {
	t.Helper()
	if api.ReasonOf(err) != reason || !strings.Contains(err.Error(), text) {
		t.Fatalf("got %v (%s), want %s with %q", err, api.ReasonOf(err), reason, text)
	}
}

func TestRevertKeepsEverythingButTheContent(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, mirror := w.t, w.t.Context(), w.newBucket("second")
		site := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3, keys: []string{strings.Repeat("1", 64)}})
		c := site.nodes[0].client
		d := worldDisk(site.nodes[0], api.CreateVolume{Encrypt: true, Protected: true, HistorySeconds: 3600, Labels: &api.Labels{"tier": "gold"}})
		noError(t, errorOf(c.AddHost(ctx, "db1", api.AddHost{Initiator: initiator})))
		noError(t, errorOf(c.AddMirror(ctx, api.AddMirror{Name: "m", URL: mirror.url})))
		noError(t, errorOf(c.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "often", Select: &api.VolumeSelection{Labels: []string{"tier"}}, EverySeconds: 60, Keep: 1}})))
		d.mustFill('a')
		time.Sleep(time.Minute)
		r := api.RevertVolume{At: new(time.Now().In(time.FixedZone("", 5*3600+1800)))}
		time.Sleep(time.Minute)
		d.mustFill('b') // it is still dirty when the revert begins

		for _, n := range site.nodes {
			d.mustHoldAt(n, 'b')
			mustFailBecause(t, errorOf(c.RevertVolume(ctx, "v", r)), api.ReasonVolumeInUse, "host db1")
		}
		idle := func() { d.session.close(); time.Sleep(time.Second) }
		idle()
		mustFailBecause(t, errorOf(c.RollbackVolume(ctx, "v", api.RollbackVolume{At: r.At})), api.ReasonVolumeProtected, "")
		mustFailBecause(t, errorOf(c.RevertVolume(ctx, "v", api.RevertVolume{At: new(r.At.Add(-time.Hour))})), api.ReasonNotInHistory, "")
		mustFailBecause(t, errorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "typo"})), api.ReasonSnapshotNotFound, "")
		done, err := site.nodes[1].client.RevertVolume(ctx, "v", r)
		noError(t, err)
		if v := done.Volume; !v.Protected || v.Labels["tier"] != "gold" || len(v.Mappings) != 1 || v.History.Seconds != 3600 || v.NAA != d.naa || done.AsOf.After(*r.At) {
			t.Fatalf("after the revert: %+v", done)
		}
		d.mustHoldAt(site.nodes[2], 'a')
		idle()

		// The schedule neither stops nor expires the undo, and a late repeat still names it.
		time.Sleep(5 * time.Minute)
		again, err := c.RevertVolume(ctx, "v", r)
		if noError(t, err); !again.Unchanged || again.Undo != done.Undo || time.Since(*again.Volume.Snapshots.LatestTime) > time.Minute {
			t.Fatalf("the repeat of %s: %+v", done.Undo, again)
		}
		noError(t, errorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: done.Undo})))
		d.mustHoldAt(site.nodes[0], 'b')
		idle()

		// The mirror alone has the reverted content and the way back.
		done, err = c.RevertVolume(ctx, "v", r)
		noError(t, err)
		noError(t, errorOf(c.WaitMirror(ctx, "m", api.WaitMirror{})))
		site.wipe()
		other := w.newSite("b", siteOptions{bucket: mirror, keys: []string{strings.Repeat("1", 64)}})
		noError(t, errorOf(other.client().RestoreVolume(ctx, api.RestoreVolume{From: mirror.url, Volume: "v", Force: true})))
		noError(t, errorOf(other.client().CreateTarget(ctx, api.CreateTarget{Name: iqn})))
		noError(t, errorOf(other.client().CloneVolume(ctx, "v", api.CloneVolume{Name: "undone", Snapshot: done.Undo})))
		wantFirstByte(other, "v", 1, 'a')
		wantFirstByte(other, "undone", 2, 'b')
	})
}

// A host may be logged in only to a node that the others cannot reach.
func TestRevertAsksAboutAnOfflineNode(t *testing.T) {
	runWorld(t, 2, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		site := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3})
		c, d := site.nodes[0].client, worldDisk(site.nodes[0], api.CreateVolume{})
		d.mustFill('a')
		noError(t, errorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		d.mustFill('b')
		d.mustHoldAt(site.nodes[2], 'b')
		site.nodes[2].isolate(true)
		time.Sleep(time.Minute)
		mustFailBecause(t, errorOf(c.RevertVolume(ctx, "v", api.RevertVolume{Snapshot: "s"})), api.ReasonNodeOffline, "--ignore-offline")
		r := api.RevertVolume{Snapshot: "s", IgnoreOffline: true}
		d.mustHoldAt(site.nodes[1], 'b')
		mustFailBecause(t, errorOf(c.RevertVolume(ctx, "v", r)), api.ReasonVolumeInUse, "--logout")
		d.session.close()
		time.Sleep(time.Second)
		noError(t, errorOf(c.RevertVolume(ctx, "v", r)))
		d.mustHoldAt(site.nodes[1], 'a')
	})
}

func TestRevertNeedsItsFormatLevel(t *testing.T) {
	runWorld(t, 3, func(w *simWorld) {
		n := w.newSite("a", siteOptions{bucket: w.newBucket("first"), level: 5}).nodes[0]
		worldDisk(n, api.CreateVolume{})
		mustFailBecause(w.t, errorOf(n.client.RevertVolume(w.t.Context(), "v", api.RevertVolume{Snapshot: "s"})), api.ReasonUpgradeIncomplete, "upgrade finalize")
	})
}
