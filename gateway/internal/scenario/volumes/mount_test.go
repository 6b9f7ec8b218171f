package volumes

import (
	"io"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A bucket whose file system is not mounted, with a file in the mount point that says so, or whose mount is broken, does not stop a node from serving what its journal has.
func TestMountPointWithAFile(t *testing.T) {
	cfg := NodeConfig(t)
	dir := strings.TrimPrefix(cfg.Bucket.URL, "file://")
	n := StartNode(t, cfg)
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	StopNode(t, n)
	if err := os.Rename(dir, dir+".away"); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		t.Fatal(err)
	}
	if err := os.WriteFile(filepath.Join(dir, "NOT_MOUNTED"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	if _, err := TryNode(t, cfg, io.Discard); err != nil {
		t.Errorf("the node does not start: %v", err)
	}
}
