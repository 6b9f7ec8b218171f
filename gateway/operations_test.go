package gateway

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestFinishedCollectionShowsItsBytes(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		s := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 1})
		t, ctx, c, disk := w.t, w.t.Context(), s.client(), worldDisk(s.nodes[0], api.CreateVolume{})
		for _, b := range []byte("ab") {
			disk.mustFill(b)
			noError(t, c.Drain(ctx))
		}
		r, err := c.CollectVolume(ctx, "v", api.CollectVolume{Wait: true, GraceSeconds: new(0.0)})
		noError(t, err)
		all, err := c.Operations(ctx)
		noError(t, err)
		if !slices.ContainsFunc(all.Items, func(op api.Operation) bool { return op.Kind == "collection" && op.Done >= max(1, r.DeletedBytes) }) {
			t.Errorf("after deleting %d bytes: %+v", r.DeletedBytes, all.Items)
		}
	})
}
