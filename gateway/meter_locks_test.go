package gateway_test

import (
	"context"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

// withOldVersion is a locked bucket with one noncurrent version of 1 GiB.
type withOldVersion struct{ *buckettest.Locked }

func (withOldVersion) ListNoncurrent(_ context.Context, visit func([]objectstore.Info, int)) error {
	visit([]objectstore.Info{{Key: "volumes/purged", Size: 1 << 30}}, 2)
	return nil
}

func TestCostHasVersionsAndLocksOfEachBucket(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		first, far := w.NewBucket("first"), w.NewBucket("far")
		first.Store, far.Store = withOldVersion{buckettest.NewLocked(30)}, withOldVersion{buckettest.NewLocked(10)}
		c := w.NewSite("a", SiteOptions{Bucket: first, Nodes: 1, Configure: func(c *config.Config) { c.Bucket.ExtendLocks = true }}).Client()
		NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL})))
		NoError(t, ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		time.Sleep(65 * time.Second)
		got, err := c.Cost(ctx)
		NoError(t, err)
		for b, passes := range map[*SimBucket]int64{first: 5, far: 15} {
			var objects int64
			NoError(t, objectsOf(ctx, b.Store, func(objectstore.Info) { objects++ }))
			byJob := map[string]api.JobCost{}
			for _, x := range got.Jobs {
				if x.Bucket == b.URL {
					byJob[x.Job] = x
				}
			}
			if x := byJob[api.JobVersions]; x.StoredBytes != 1<<30 || x.Total != got.Prices.StoragePerGiB {
				t.Errorf("%s: %+v", b.Name, x)
			}
			if n := byJob["lock"].GetRequests; n < passes*objects || n > (passes+1)*objects { // the first pass may be one-time work
				t.Errorf("%s: %d reads of the locks of %d objects", b.Name, n, objects)
			}
		}
	})
}
