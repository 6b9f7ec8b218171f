package gateway

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

func TestWaitCoversAVolumeWithoutWrites(t *testing.T) {
	simulated(t, func(t *testing.T) {
		bucket := objectstore.NewMem()
		site, other := newSimSite(t, bucket), newSimSite(t, bucket)
		allow, wait := site.refuse("volumes/"), api.WaitVolume{Level: "object", TimeoutSeconds: 60}
		createVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		wantCode(t, errorOf(site.WaitVolume(t.Context(), "v", wait)), api.CodeTimeout, "did not reach")
		allow()
		noError(t, errorOf(site.WaitVolume(t.Context(), "v", wait)))
		site.node.crash()
		noError(t, errorOf(other.RestoreVolume(t.Context(), api.RestoreVolume{From: other.link.url, Volume: "v"})))
	})
}
