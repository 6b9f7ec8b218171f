package sites

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

func TestWaitCoversAVolumeWithoutWrites(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		bucket := objectstore.NewMem()
		site, other := NewSimSite(t, bucket), NewSimSite(t, bucket)
		allow, wait := site.Refuse("volumes/"), api.WaitVolume{Level: "object", TimeoutSeconds: 60}
		CreateVolume(t, site.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, BlockSize: 4096})
		WantCode(t, ErrorOf(site.WaitVolume(t.Context(), "v", wait)), api.CodeTimeout, "did not reach")
		allow()
		NoError(t, ErrorOf(site.WaitVolume(t.Context(), "v", wait)))
		site.Machine.Crash()
		NoError(t, ErrorOf(other.RestoreVolume(t.Context(), api.RestoreVolume{From: other.Link.URL(), Volume: "v"})))
	})
}
