package gateway

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

// A site whose volume another has restored must say so. A cluster must not wait for a member to take over.
func TestFormerOwnerLearnsOfTheRestore(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		runWorld(t, 1, func(w *simWorld) {
			t, ctx, b := w.t, w.t.Context(), w.newBucket("first")
			old, other := w.newSite("a", siteOptions{bucket: b, nodes: nodes}), w.newSite("b", siteOptions{bucket: b})
			d := worldDisk(old.nodes[0], api.CreateVolume{})
			d.mustFill('a')
			noError(t, errorOf(old.client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
			restore := api.RestoreVolume{From: b.url, Volume: "v"}
			noError(t, errorOf(other.client().RestoreVolume(ctx, restore)))
			if nodes > 1 {
				d.mustFill('b')
			} else if errorOf(old.client().VerifyVolume(ctx, "v")) == nil {
				t.Fatal("a verification does not find the newer owner")
			}
			time.Sleep(20 * time.Second)
			if !slices.ContainsFunc(old.nodes, func(n *simNode) bool {
				events, err := n.client.Events(ctx, "")
				noError(t, err)
				return slices.ContainsFunc(events, func(e api.Event) bool {
					return e.Type == "volume_fenced" && strings.Contains(e.Text, "has restored it")
				})
			}) {
				t.Fatalf("no event reports the restore:\n%s", w.logs())
			}

			noError(t, old.client().UnmapLUN(ctx, iqn, 0))
			noError(t, old.client().DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
			noError(t, errorOf(old.client().RestoreVolume(ctx, restore)))
			wantFirstByte(old, "v", 1, 'a')
		})
	}
}
