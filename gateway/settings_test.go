package gateway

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
	"github.com/isergate/isergate/objectstore"
)

// everySetting asks for a volume in which no setting has its default.
func everySetting(name string) api.CreateVolume {
	return api.CreateVolume{
		Name: name, SizeBytes: 1 << 20, Flush: "object", OnUnmet: "error", RecoveryPointSeconds: 2, DirtyBudgetBytes: 16 << 20,
		Limits: api.Limits{MaxIOPS: 1000}, Encrypt: true, Cache: api.CachePinned, Protected: true, HistorySeconds: 3600, Labels: &api.Labels{"a": "b"},
	}
}

const anyOperation = ^settings.Operation(0)

// kept returns the settings of an entry that an operation keeps.
func kept(op settings.Operation, v *catalog.Volume) (out catalog.Volume) {
	settings.Inherit(op, &out, v)
	return out
}

func (s *simSite) wantSettings(name string, want catalog.Volume, history, labels bool) {
	s.t.Helper()
	if got := kept(anyOperation, s.named(name).Entry()); got != want {
		s.t.Errorf("volume %s has\n%+v, want\n%+v", name, got, want)
	}
	if v, err := s.Volume(s.t.Context(), name); err != nil || (v.History.Seconds == 3600) != history || (v.Labels["a"] == "b") != labels {
		s.t.Errorf("volume %s has history %+v and labels %v: %v", name, v.History, v.Labels, err)
	}
}

func (s *simSite) foundCluster() {
	noError(s.t, s.node.client.InitCluster(s.t.Context()))
	time.Sleep(20 * time.Second)
	s.Node = s.node.gateway()
}

// Each operation keeps exactly the settings that the table says.
func TestSettingsRoundTrip(t *testing.T) {
	simulated(t, func(t *testing.T) {
		ctx, bucket := t.Context(), objectstore.NewMem()
		first, second, third := newSimSite(t, bucket), newSimSite(t, bucket), newSimSite(t, bucket)
		createVolume(t, first.Node, everySetting("v"))
		export, err := first.ExportConfig(ctx, api.ExportConfig{})
		noError(t, err)
		export.Volumes[0].Policy.Ack = "quorum"
		noError(t, errorOf(first.ImportConfig(ctx, api.ImportConfig{Export: export})))
		full := first.named("v").Entry()
		others := strings.Fields("Identity WriteThrough CacheNotice Deleting Importer Rollback Trash Retained Reverting Deferred Import")
		for field, value := range reflect.ValueOf(*full).Fields() {
			if value.IsZero() && !slices.Contains(others, field.Name) {
				t.Errorf("everySetting does not set %s", field.Name)
			}
		}

		noError(t, errorOf(first.CloneVolume(ctx, "v", api.CloneVolume{Name: "clone"})))
		first.wantSettings("clone", kept(settings.Clone, full), false, false)

		noError(t, errorOf(first.PublishSite(ctx, api.PublishSite{})))
		noError(t, second.follow(false))
		noError(t, errorOf(first.HandOverSite(ctx, api.HandOverSite{})))
		second.promote()
		second.wantSettings("v", kept(settings.Promotion, full), true, true)

		second.foundCluster()
		second.wantSettings("v", kept(anyOperation, full), true, true)
		noError(t, second.node.stop())

		noError(t, errorOf(third.RestoreVolume(ctx, api.RestoreVolume{From: third.link.url, Volume: "v", Force: true})))
		third.wantSettings("v", kept(settings.Restore, full), true, false)
		noError(t, errorOf(third.ImportConfig(ctx, api.ImportConfig{Export: export})))
		third.wantSettings("v", kept(settings.Restore|settings.Import, full), true, true)
	})
}

func TestRestoreRemembersQuorum(t *testing.T) {
	simulated(t, func(t *testing.T) {
		ctx, bucket := t.Context(), objectstore.NewMem()
		cluster, single := newSimSite(t, bucket), newSimSite(t, bucket)
		cluster.foundCluster()
		noError(t, errorOf(cluster.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		time.Sleep(5 * time.Second)
		noError(t, cluster.node.stop())
		r, err := single.RestoreVolume(ctx, api.RestoreVolume{From: single.link.url, Volume: "v", Force: true})
		if p := r.Volume.WantedPolicy; err != nil || p == nil || p.Ack != "quorum" || problemOf(t, single.Node, api.ProblemWeakPolicy) == nil {
			t.Fatalf("%+v, %v", r, err)
		}
		single.foundCluster()
		if v, err := single.ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("quorum")}); err != nil || single.named("v").Entry().Lowered != (catalog.Lowered{}) {
			t.Errorf("the marks outlast a raised policy: %+v, %v", v, err)
		}
	})
}

func TestLaterRestoresRememberQuorum(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, bucket := w.t, w.t.Context(), w.newBucket("bucket")
		site := w.newSite("a", siteOptions{bucket: bucket, nodes: 2})
		noError(t, errorOf(site.client().CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		restore := func(name string, nodes int) api.Volume {
			time.Sleep(5 * time.Second)
			site.crash()
			site = w.newSite(name, siteOptions{bucket: bucket, nodes: nodes})
			r, err := site.client().RestoreVolume(ctx, api.RestoreVolume{From: bucket.url, Volume: "v", Force: true})
			noError(t, err)
			return r.Volume
		}
		restore("b", 1)
		noError(t, errorOf(site.client().ChangeVolume(ctx, "v", api.ChangeVolume{OnUnmet: new("error")})))
		noError(t, site.stop())
		noError(t, site.start())
		if v := restore("c", 1); v.Policy.Ack != "local" || v.Policy.OnUnmet != "error" || v.WantedPolicy == nil {
			t.Errorf("second single node: %+v, lowered from %+v", v.Policy, v.WantedPolicy)
		}
		if v := restore("d", 2); v.Policy.Ack != "quorum" || v.Policy.Flush != "quorum" {
			t.Errorf("back in a cluster: %+v", v.Policy)
		}
		restore("e", 1)
		noError(t, errorOf(site.client().ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("memory"), Flush: new("object")})))
		if v := restore("f", 1); v.Policy.Ack != "memory" || v.WantedPolicy != nil {
			t.Errorf("after the operator chose the levels: %+v, lowered from %+v", v.Policy, v.WantedPolicy)
		}
	})
}

func TestNewVolumesHaveTheirSettings(t *testing.T) {
	simulated(t, func(t *testing.T) {
		s, ctx, r := newSimSite(t, objectstore.NewMem()), api.Idempotent(t.Context()), everySetting("v")
		c := s.node.client
		interrupted := r
		interrupted.HistorySeconds = 0
		noError(t, errorOf(c.CreateVolume(ctx, interrupted)))
		want := kept(anyOperation, s.named("v").Entry())
		for range 2 {
			noError(t, errorOf(c.CreateVolume(ctx, r)))
			noError(t, errorOf(c.CloneVolume(ctx, "v", api.CloneVolume{
				Name: "clone", DirtyBudgetBytes: r.DirtyBudgetBytes, Limits: r.Limits, Cache: r.Cache, Protected: true, HistorySeconds: 3600, Labels: *r.Labels,
			})))
		}
		noError(t, errorOf(c.UnprotectVolume(ctx, "v")))
		wantCode(t, errorOf(c.CreateVolume(ctx, r)), api.CodeConflict, "different protection")
		r.Protected, r.HistorySeconds = false, 60
		wantCode(t, errorOf(c.CreateVolume(ctx, r)), api.CodeConflict, "different history")
		noError(t, errorOf(c.ProtectVolume(ctx, "v")))
		r.Name, r.SizeBytes = "huge", 1<<40
		wantCode(t, errorOf(c.CreateVolume(ctx, r)), api.CodeConflict, "cannot pin")

		image, request := bytes.Repeat([]byte{7}, 1<<20), api.ImportImage{Volume: everySetting("image"), Format: diskimage.Raw, Length: 1 << 20}
		noError(t, errorOf(c.ImportImage(ctx, request, bytes.NewReader(image))))
		for _, name := range []string{"v", "clone", "image"} {
			s.wantSettings(name, want, true, true)
		}

		// An import that stalls and then fails is never protected, and is deleted.
		request.Volume.Name, request.Volume.Cache, request.Volume.SizeBytes, request.Length = "failed", "", 0, 64<<20
		rest, sender := io.Pipe()
		done := make(chan error, 1)
		go func() {
			done <- errorOf(s.ImportImage(ctx, request, io.MultiReader(bytes.NewReader(bytes.Repeat(image, 5)), rest)))
		}()
		time.Sleep(5 * time.Second)
		if v, err := s.Volume(ctx, "failed"); err != nil || v.Protected {
			t.Errorf("during the import: protected=%t, %v", v.Protected, err)
		}
		noError(t, sender.Close())
		if err := <-done; err == nil || len(s.catalog.State().Volumes) != 3 {
			t.Errorf("%v; volumes: %+v", err, s.catalog.State().Volumes)
		}
	})
}

func TestChangeIsOneCommit(t *testing.T) {
	simulated(t, func(t *testing.T) {
		s := newSimSite(t, objectstore.NewMem())
		v := createVolume(t, s.Node, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		noError(t, s.DeleteVolume(t.Context(), "v", api.DeleteVolume{PurgeAfterSeconds: new(3600.0)}))
		before := s.catalog.State().Revision
		r := api.ChangeVolume{Ack: new("memory"), Cache: new(api.CachePinned), Compress: new(false), MaxIOPS: new(int64(100)), SizeBytes: new(int64(2 << 20))}
		wantCode(t, errorOf(s.ChangeVolume(t.Context(), v.Name(), r)), api.CodeConflict, "is deleted") // so it cannot grow
		r.SizeBytes = nil
		noError(t, errorOf(s.ChangeVolume(t.Context(), v.Name(), r)))
		if n := s.catalog.State().Revision - before; n != 1 {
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
	p, ctx := newPlatform(t, startNode(t, testConfig(t))), t.Context()
	c, v := p.remote(p.scopedToken(api.Scope{Prefix: "k-"}), p.nodes...), p.create("k-v")
	for _, r := range []api.CreateVolume{{Protected: true}, {Cache: api.CachePinned}} {
		r.Name, r.SizeBytes = "k-w", 1<<20
		p.fails(api.ReasonOutOfScope, errorOf(c.CreateVolume(ctx, r)))
		p.fails(api.ReasonOutOfScope, errorOf(c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: r.Name, Protected: r.Protected, Cache: r.Cache})))
	}
	if clone, err := c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "k-w", Compress: new(false)}); err != nil || clone.Encoding.Compress {
		t.Errorf("%+v, %v", clone.Encoding, err)
	}
}
