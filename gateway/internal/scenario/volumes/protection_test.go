package volumes

import (
	"bytes"
	"slices"
	"sync"
	"testing"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// wantProtected tries every way to discard the data of volume v, which has a snapshot s.
func wantProtected(t *testing.T, c *api.Client) {
	t.Helper()
	_, err := c.RollbackVolume(t.Context(), "v", api.RollbackVolume{Snapshot: "s"})
	if api.ReasonOf(err) != api.ReasonVolumeProtected {
		t.Errorf("rollback: %v", err)
	}
	for _, r := range []api.DeleteVolume{{}, {Purge: true}, {Lost: true}, {Purge: true, Lost: true}} {
		if err := c.DeleteVolume(t.Context(), "v", r); api.ReasonOf(err) != api.ReasonVolumeProtected {
			t.Errorf("delete %+v: %v", r, err)
		}
	}
}

func TestProtectionSurvivesRestartAndImport(t *testing.T) {
	t.Parallel()
	cfg, ctx := NodeConfig(t), t.Context()
	n := StartNode(t, cfg)
	c := SocketClient(t, n)
	check := func(_ any, err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	v := CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20, BlockSize: 4096})
	check(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"}))
	data := bytes.Repeat([]byte{7}, 4096)
	WriteBlocks(t, v.Medium(), 0, data)
	unprotected, err := c.ExportConfig(ctx, api.ExportConfig{})
	check(nil, err)
	if got, err := c.ProtectVolume(ctx, "v"); err != nil || !got.Protected {
		t.Fatalf("%+v, %v", got, err)
	}
	protected, err := c.ExportConfig(ctx, api.ExportConfig{})
	check(nil, err)

	StopNode(t, n)
	n = StartNode(t, cfg)
	c = SocketClient(t, n)
	check(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"}))
	check(c.ImportConfig(ctx, api.ImportConfig{Export: unprotected}))
	wantProtected(t, c)
	if !bytes.Equal(ReadBlocks(t, n.VolumeByID(v.ID).Medium(), 0, 1), data) {
		t.Error("the data changed")
	}
	if clone, err := c.CloneVolume(ctx, "v", api.CloneVolume{Snapshot: "s", Name: "clone"}); err != nil || clone.Protected {
		t.Errorf("a clone inherits no protection: %+v, %v", clone, err)
	}

	check(c.UnprotectVolume(ctx, "v"))
	check(c.RollbackVolume(ctx, "v", api.RollbackVolume{Snapshot: "s"}))
	if done, err := c.ImportConfig(ctx, api.ImportConfig{Export: protected}); err != nil || !slices.Contains(done.Changes, "volume set v --protect") {
		t.Fatalf("%+v, %v", done, err)
	}
	wantProtected(t, c)
	check(c.UnprotectVolume(ctx, "v"))
	check(nil, c.DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}))
}

func TestProtectionNeedsLevel4(t *testing.T) {
	t.Parallel()
	n := StartNode(t, NodeConfig(t))
	if err := catalog.SetLevel(n.Parts.Catalog, meta.LevelFormat3); err != nil {
		t.Fatal(err)
	}
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 8 << 20})
	if _, err := n.ProtectVolume(t.Context(), "v"); api.ReasonOf(err) != api.ReasonUpgradeIncomplete {
		t.Error(err)
	}
}

func TestProtectionInCluster(t *testing.T) {
	testtier.SlowUnderRace(t)
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 3)
		ctx := t.Context()
		var clients []*api.Client
		for _, n := range nodes {
			clients = append(clients, SocketClient(t, n))
		}
		if _, err := clients[0].CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 8 << 20}); err != nil {
			t.Fatal(err)
		}
		if _, err := clients[0].CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"}); err != nil {
			t.Fatal(err)
		}
		if _, err := clients[1].ProtectVolume(ctx, "v"); err != nil {
			t.Fatal(err)
		}
		for _, c := range clients {
			wantProtected(t, c)
		}

		// Of a purge and a protection that race on two nodes, exactly one succeeds.
		if _, err := clients[2].UnprotectVolume(ctx, "v"); err != nil {
			t.Fatal(err)
		}
		var race sync.WaitGroup
		var purge, protect error
		race.Go(func() { purge = clients[0].DeleteVolume(ctx, "v", api.DeleteVolume{Purge: true}) })
		race.Go(func() { _, protect = clients[1].ProtectVolume(ctx, "v") })
		race.Wait()
		if (purge == nil) == (protect == nil) {
			t.Errorf("purge: %v; protect: %v", purge, protect)
		}
	})
}
