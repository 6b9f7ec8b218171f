package volumes

import (
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func TestFinishedCollectionShowsItsBytes(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 1})
		t, ctx, c, disk := w.T, w.T.Context(), s.Client(), WorldDisk(s.Nodes[0], api.CreateVolume{})
		for _, b := range []byte("ab") {
			disk.MustFill(b)
			NoError(t, c.Drain(ctx))
		}
		r, err := c.CollectVolume(ctx, "v", api.CollectVolume{Wait: true, GraceSeconds: new(0.0)})
		NoError(t, err)
		all, err := c.Operations(ctx)
		NoError(t, err)
		if !slices.ContainsFunc(all.Items, func(op api.Operation) bool { return op.Kind == "collection" && op.Done >= max(1, r.DeletedBytes) }) {
			t.Errorf("after deleting %d bytes: %+v", r.DeletedBytes, all.Items)
		}
	})
}
