package testsite

import (
	"context"
	"io"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/internal/sitetest"
)

func TryNode(t testing.TB, c config.Config, log io.Writer) (*Node, error) {
	start := func(ctx context.Context, o gateway.Options) (*Node, error) { return startOn(ctx, machineFor(c), o) }
	return sitetest.Start(t, start, gateway.Options{Config: c, Version: "test", Logger: slog.New(slog.NewJSONHandler(log, &slog.HandlerOptions{Level: slog.LevelDebug}))})
}

func StartNode(t testing.TB, c config.Config) *Node {
	t.Helper()
	n, err := TryNode(t, c, io.Discard)
	if err != nil {
		t.Fatal(err)
	}
	return n
}

func StopNode(t testing.TB, n *Node) {
	t.Helper()
	if err := n.Stop(context.Background()); err != nil {
		t.Fatal(err)
	}
}

func CreateVolume(t *testing.T, n *Node, r api.CreateVolume) *volume.Volume {
	t.Helper()
	NoError(t, ErrorOf(n.CreateVolume(t.Context(), r)))
	state := n.Parts.Catalog.State()
	return n.VolumeByID(state.Volume(r.Name).ID)
}

func (n *Node) VolumeByID(id uuid.UUID) *volume.Volume { return n.Parts.Volumes.Load().Get(id) }

// AwaitDeletions waits until no volume is marked for deletion.
func AwaitDeletions(t *testing.T, n *Node) {
	t.Helper()
	Until(t, "deletions end", func() bool {
		return !slices.ContainsFunc(n.Parts.Catalog.State().Volumes, func(v catalog.Volume) bool { return v.Deleting != nil })
	})
}

func SocketClient(t testing.TB, n *Node) *api.Client {
	t.Helper()
	c, err := api.NewClient("unix:"+n.Parts.Cfg.API.Socket, api.ClientOptions{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(c.Close)
	return c
}

func WithMasterKey(t *testing.T, c config.Config) config.Config {
	c.Encryption.KeyFile = filepath.Join(t.TempDir(), "key")
	NoError(t, os.WriteFile(c.Encryption.KeyFile, []byte(strings.Repeat("1", 64)), 0o600))
	return c
}
