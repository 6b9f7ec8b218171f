package volumes

import (
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// An older node would ignore these settings, and serve the volume without them.
func TestDiskFeaturesWaitForTheUpgrade(t *testing.T) {
	t.Parallel()
	n, ctx := StartNode(t, NodeConfig(t)), t.Context()
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
	CreateVolume(t, n, api.CreateVolume{Name: "mapped", SizeBytes: 1 << 20, Target: IQN})
	gone := CreateVolume(t, n, api.CreateVolume{Name: "gone", SizeBytes: 1 << 20})
	if err := n.DeleteVolume(ctx, "gone", api.DeleteVolume{}); err != nil {
		t.Fatal(err)
	}
	for _, level := range []uint8{0, n.Parts.Catalog.State().Level} {
		if err := catalog.SetLevel(n.Parts.Catalog, level); err != nil {
			t.Fatal(err)
		}
		errs := map[string]error{}
		_, errs["limits"] = n.ChangeVolume(ctx, "v", api.ChangeVolume{MaxIOPS: new(int64(1))})
		_, errs["read-only"] = n.MapLUN(ctx, IQN, api.MapLUN{Volume: "v", ReadOnly: true})
		_, errs["import"] = n.ImportImage(ctx, api.ImportImage{Volume: api.CreateVolume{Name: "image"}, Format: "raw", Length: 1}, strings.NewReader("x"))
		_, errs["identity"] = n.RestoreVolume(ctx, api.RestoreVolume{From: gone.Entry().Bucket, Volume: "gone", NewIdentity: true})
		for feature, err := range errs {
			if level == 0 && api.ReasonOf(err) != api.ReasonUpgradeIncomplete || level > 0 && err != nil {
				t.Errorf("%s at level %d: %v", feature, level, err)
			}
		}
	}
}
