package sites

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A site whose volume another has restored must say so. A cluster must not wait for a member to take over.
func TestFormerOwnerLearnsOfTheRestore(t *testing.T) {
	for _, nodes := range []int{1, 3} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx, b := w.T, w.T.Context(), w.NewBucket("first")
			old, other := w.NewSite("a", SiteOptions{Bucket: b, Nodes: nodes}), w.NewSite("b", SiteOptions{Bucket: b})
			d := WorldDisk(old.Nodes[0], api.CreateVolume{})
			d.MustFill('a')
			NoError(t, ErrorOf(old.Client().WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))
			restore := api.RestoreVolume{From: b.URL, Volume: "v"}
			NoError(t, ErrorOf(other.Client().RestoreVolume(ctx, restore)))
			if nodes > 1 {
				d.MustFill('b')
			} else if ErrorOf(old.Client().VerifyVolume(ctx, "v")) == nil {
				t.Fatal("a verification does not find the newer owner")
			}
			time.Sleep(20 * time.Second)
			if !slices.ContainsFunc(old.Nodes, func(n *SimNode) bool {
				events, err := n.Client.Events(ctx, "")
				NoError(t, err)
				return slices.ContainsFunc(events, func(e api.Event) bool {
					return e.Type == "volume_fenced" && strings.Contains(e.Text, "has restored it")
				})
			}) {
				t.Fatalf("no event reports the restore:\n%s", w.Logs())
			}

			NoError(t, old.Client().UnmapLUN(ctx, IQN, 0))
			NoError(t, old.Client().DeleteVolume(ctx, "v", api.DeleteVolume{Lost: true}))
			NoError(t, ErrorOf(old.Client().RestoreVolume(ctx, restore)))
			WantFirstByte(old, "v", 1, 'a')
		})
	}
}
