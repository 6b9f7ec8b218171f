package volumes

import (
	"bytes"
	"io"
	"reflect"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/gateway/internal/settings"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// everySetting asks for a volume in which no setting has its default.
func everySetting(name string) api.CreateVolume {
	return api.CreateVolume{
		Name: name, SizeBytes: 1 << 20, Flush: "object", OnUnmet: "error", RecoveryPointSeconds: 2, DirtyBudgetBytes: 16 << 20,
		Limits: api.Limits{MaxIOPS: 1000}, Encrypt: true, Cache: api.CachePinned, Protected: true, HistorySeconds: 3600, Labels: &api.Labels{"a": "b"},
	}
}

// Each operation keeps exactly the settings that the table says.
func TestSettingsRoundTrip(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, bucket := t.Context(), objectstore.NewMem()
		first, second, third := NewSimSite(t, bucket), NewSimSite(t, bucket), NewSimSite(t, bucket)
		CreateVolume(t, first.Node, everySetting("v"))
		export, err := first.ExportConfig(ctx, api.ExportConfig{})
		NoError(t, err)
		export.Volumes[0].Policy.Ack = "quorum"
		NoError(t, ErrorOf(first.ImportConfig(ctx, api.ImportConfig{Export: export})))
		full := first.Named("v").Entry()
		others := strings.Fields("Identity WriteThrough CacheNotice Deleting Importer Rollback Trash Retained Reverting Deferred Import")
		for field, value := range reflect.ValueOf(*full).Fields() {
			if value.IsZero() && !slices.Contains(others, field.Name) {
				t.Errorf("everySetting does not set %s", field.Name)
			}
		}

		NoError(t, ErrorOf(first.CloneVolume(ctx, "v", api.CloneVolume{Name: "clone"})))
		first.WantSettings("clone", Kept(settings.Clone, full), false, false)

		NoError(t, ErrorOf(first.PublishSite(ctx, api.PublishSite{})))
		NoError(t, second.Follow(false))
		NoError(t, ErrorOf(first.HandOverSite(ctx, api.HandOverSite{})))
		second.Promote()
		second.WantSettings("v", Kept(settings.Promotion, full), true, true)

		second.FoundCluster()
		second.WantSettings("v", Kept(AnyOperation, full), true, true)
		NoError(t, second.Machine.Stop())

		NoError(t, ErrorOf(third.RestoreVolume(ctx, api.RestoreVolume{From: third.Link.URL(), Volume: "v", Force: true})))
		third.WantSettings("v", Kept(settings.Restore, full), true, false)
		NoError(t, ErrorOf(third.ImportConfig(ctx, api.ImportConfig{Export: export})))
		third.WantSettings("v", Kept(settings.Restore|settings.Import, full), true, true)
	})
}

func TestRestoreRemembersQuorum(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		ctx, bucket := t.Context(), objectstore.NewMem()
		cluster, single := NewSimSite(t, bucket), NewSimSite(t, bucket)
		cluster.FoundCluster()
		NoError(t, ErrorOf(cluster.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		time.Sleep(5 * time.Second)
		NoError(t, cluster.Machine.Stop())
		r, err := single.RestoreVolume(ctx, api.RestoreVolume{From: single.Link.URL(), Volume: "v", Force: true})
		if p := r.Volume.WantedPolicy; err != nil || p == nil || p.Ack != "quorum" || ProblemOf(t, single.Node, api.ProblemWeakPolicy) == nil {
			t.Fatalf("%+v, %v", r, err)
		}
		single.FoundCluster()
		if v, err := single.ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("quorum")}); err != nil || single.Named("v").Entry().Lowered != (catalog.Lowered{}) {
			t.Errorf("the marks outlast a raised policy: %+v, %v", v, err)
		}
	})
}

func TestLaterRestoresRememberQuorum(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, bucket := w.T, w.T.Context(), w.NewBucket("bucket")
		site := w.NewSite("a", SiteOptions{Bucket: bucket, Nodes: 2})
		NoError(t, ErrorOf(site.Client().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		restore := func(name string, nodes int) api.Volume {
			time.Sleep(5 * time.Second)
			site.Crash()
			site = w.NewSite(name, SiteOptions{Bucket: bucket, Nodes: nodes})
			r, err := site.Client().RestoreVolume(ctx, api.RestoreVolume{From: bucket.URL, Volume: "v", Force: true})
			NoError(t, err)
			return r.Volume
		}
		restore("b", 1)
		NoError(t, ErrorOf(site.Client().ChangeVolume(ctx, "v", api.ChangeVolume{OnUnmet: new("error")})))
		NoError(t, site.Stop())
		NoError(t, site.Start())
		if v := restore("c", 1); v.Policy.Ack != "local" || v.Policy.OnUnmet != "error" || v.WantedPolicy == nil {
			t.Errorf("second single node: %+v, lowered from %+v", v.Policy, v.WantedPolicy)
		}
		if v := restore("d", 2); v.Policy.Ack != "quorum" || v.Policy.Flush != "quorum" {
			t.Errorf("back in a cluster: %+v", v.Policy)
		}
		restore("e", 1)
		NoError(t, ErrorOf(site.Client().ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("memory"), Flush: new("object")})))
		if v := restore("f", 1); v.Policy.Ack != "memory" || v.WantedPolicy != nil {
			t.Errorf("after the operator chose the levels: %+v, lowered from %+v", v.Policy, v.WantedPolicy)
		}
	})
}

func TestNewVolumesHaveTheirSettings(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		s, ctx, r := NewSimSite(t, objectstore.NewMem()), api.Idempotent(t.Context()), everySetting("v")
		c := s.Machine.Client
		interrupted := r
		interrupted.HistorySeconds = 0
		NoError(t, ErrorOf(c.CreateVolume(ctx, interrupted)))
		want := Kept(AnyOperation, s.Named("v").Entry())
		for range 2 {
			NoError(t, ErrorOf(c.CreateVolume(ctx, r)))
			NoError(t, ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{
				Name: "clone", DirtyBudgetBytes: r.DirtyBudgetBytes, Limits: r.Limits, Cache: r.Cache, Protected: true, HistorySeconds: 3600, Labels: *r.Labels,
			})))
		}
		NoError(t, ErrorOf(c.UnprotectVolume(ctx, "v")))
		WantCode(t, ErrorOf(c.CreateVolume(ctx, r)), api.CodeConflict, "different protection")
		r.Protected, r.HistorySeconds = false, 60
		WantCode(t, ErrorOf(c.CreateVolume(ctx, r)), api.CodeConflict, "different history")
		NoError(t, ErrorOf(c.ProtectVolume(ctx, "v")))
		r.Name, r.SizeBytes = "huge", 1<<40
		WantCode(t, ErrorOf(c.CreateVolume(ctx, r)), api.CodeConflict, "cannot pin")

		image, request := bytes.Repeat([]byte{7}, 1<<20), api.ImportImage{Volume: everySetting("image"), Format: diskimage.Raw, Length: 1 << 20}
		NoError(t, ErrorOf(c.ImportImage(ctx, request, bytes.NewReader(image))))
		for _, name := range []string{"v", "clone", "image"} {
			s.WantSettings(name, want, true, true)
		}

		// An import that stalls and then fails is never protected, and is deleted.
		request.Volume.Name, request.Volume.Cache, request.Volume.SizeBytes, request.Length = "failed", "", 0, 64<<20
		rest, sender := io.Pipe()
		done := make(chan error, 1)
		go func() {
			done <- ErrorOf(s.ImportImage(ctx, request, io.MultiReader(bytes.NewReader(bytes.Repeat(image, 5)), rest)))
		}()
		time.Sleep(5 * time.Second)
		if v, err := s.Volume(ctx, "failed"); err != nil || v.Protected {
			t.Errorf("during the import: protected=%t, %v", v.Protected, err)
		}
		NoError(t, sender.Close())
		if err := <-done; err == nil || len(s.Parts.Catalog.State().Volumes) != 3 {
			t.Errorf("%v; volumes: %+v", err, s.Parts.Catalog.State().Volumes)
		}
	})
}

func TestChangeIsOneCommit(t *testing.T) {
	Simulated(t, func(t *testing.T) {
		s := NewSimSite(t, objectstore.NewMem())
		v := CreateVolume(t, s.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		NoError(t, s.DeleteVolume(t.Context(), "v", api.DeleteVolume{PurgeAfterSeconds: new(3600.0)}))
		before := s.Parts.Catalog.State().Revision
		r := api.ChangeVolume{Ack: new("memory"), Cache: new(api.CachePinned), Compress: new(false), MaxIOPS: new(int64(100)), SizeBytes: new(int64(2 << 20))}
		WantCode(t, ErrorOf(s.ChangeVolume(t.Context(), v.Name(), r)), api.CodeConflict, "is deleted") // so it cannot grow
		r.SizeBytes = nil
		NoError(t, ErrorOf(s.ChangeVolume(t.Context(), v.Name(), r)))
		if n := s.Parts.Catalog.State().Revision - before; n != 1 {
			t.Errorf("%d commits", n)
		}
		if e := v.Engine(); e.Status().Config.Policy.Ack != cache.Memory || !v.Entry().Pinned || e.Encoding().Compress || v.Entry().Limits.IOPS != 100 {
			t.Errorf("not applied: %+v", v.Entry())
		}
		if time.Sleep(time.Second); v.Engine().CacheStatus().Pinned {
			t.Error("a deleted volume holds on to the cache")
		}
	})
}

// A new volume is no way around what a scoped token cannot set on an existing one.
func TestSettingsOfAScopedToken(t *testing.T) {
	t.Parallel()
	p, ctx := NewPlatform(t, StartNode(t, NodeConfig(t))), t.Context()
	c, v := p.Remote(p.ScopedToken(api.Scope{Prefix: "k-"}), p.Nodes...), p.Create("k-v")
	for _, r := range []api.CreateVolume{{Protected: true}, {Cache: api.CachePinned}} {
		r.Name, r.SizeBytes = "k-w", 1<<20
		p.Fails(api.ReasonOutOfScope, ErrorOf(c.CreateVolume(ctx, r)))
		p.Fails(api.ReasonOutOfScope, ErrorOf(c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: r.Name, Protected: r.Protected, Cache: r.Cache})))
	}
	if clone, err := c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "k-w", Compress: new(false)}); err != nil || clone.Encoding.Compress {
		t.Errorf("%+v, %v", clone.Encoding, err)
	}
}
