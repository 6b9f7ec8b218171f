package lifecycle

import (
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

// Quotas and attachments take a volume's size from the catalogue.
func TestRepeatedResizeReachesTheCatalogue(t *testing.T) {
	t.Parallel()
	const size = 2 << 20
	n := newSite(t, 1, "file://"+t.TempDir()+"/bucket")[0]
	n.fill("v")
	resize := func() error {
		_, err := n.ChangeVolume(t.Context(), "v", api.ChangeVolume{SizeBytes: new(int64(size))})
		return err
	}
	n.crashAt("resize: logged", resize)
	n.start()
	n.healthy("v")
	check(t, resize())
	if c, err := n.Capacity(t.Context()); err != nil || c.ProvisionedBytes != size {
		t.Errorf("%d bytes are provisioned, want %d: %v", c.ProvisionedBytes, size, err)
	}
}
