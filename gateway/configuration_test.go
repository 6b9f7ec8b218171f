package gateway_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
)

func TestRefusedSettingsChangeNothing(t *testing.T) {
	OnSites(t, func(t *testing.T, s *WorldSite) {
		s.MustChange(Setting("open=no"))
		for assignment, refusal := range map[string]string{
			"cost.egress_per_gib=0,09": "decimal point", "egress=1": "mean cost.egress_per_gib", "data_dir=/tmp": "belongs to one node",
			"encryption.key_command=id": "belongs to one node", "scrub.read_period=6m": "6 minutes", "destage.rate=100Mb/s": "for bits",
			"webhook.url=": "is empty", "webhook.url=alerts": "not an HTTP URL", "open=yes": "every initiator", "cache.journal=1MiB": "outside",
			"cache.read_cache=64TiB": "disk space", "cache.arena=1TiB": "would need", "s3_key=x": "--s3-credentials",
			"cost.storage_per_gib=23": "per TB", "cost.egres_per_gib=1": "cost.egress_per_gib",
			"cost.put_per_thousand=4.5": "per million", "cost.get_per_thousand=0.36": "per million",
			"cost.mirrors={far: {storage_per_gib: 6.95}}": "far.storage_per_gib: 6.95", "cost.mirrors={far: {get_per_thousand: 0.4}}": "per million",
			"scrub.read_period=365s": "365d", "scrub.interval=1s": "1d", "scrub.recovery_interval=7s": "7d",
			"gc.min_age=90s": "90d", "gc.keep_tombstones=60s": "60d",
			"log.level=" + strings.Repeat("x", 5000): "at most 4096",
		} {
			WantRefusal(t, ErrorOf(s.Client().ChangeSettings(t.Context(), Setting("deletion_delay=1d", assignment))), refusal)
		}
		WantRefusal(t, ErrorOf(s.Client().ChangeSettings(t.Context(), Setting("deletion_delay=7s"))), "7d")
		r := Setting("deletion_delay=0s", "scrub.interval=6h", "cost.put_per_thousand=0.05", "cost.mirrors={far: {egress_per_gib: 0.12}}")
		r.DryRun = true
		WantText(t, s.MustChange(r).Warnings, `no mirror "far"`)
		r = Setting("deletion_delay=6m")
		r.Force, r.DryRun = true, true
		s.MustChange(r)
		s.WantSetting("deletion_delay", "default ")
		r.DryRun = false
		if !s.MustChange(r).Changed || s.MustChange(Setting("deletion_delay=6m")).Changed {
			t.Error("only the first of two equal requests is a change")
		}
	})
}

func TestTokenCannotLiftOrRevealASetting(t *testing.T) {
	OnSites(t, func(t *testing.T, s *WorldSite) {
		n, token := s.Nodes[len(s.Nodes)-1], s.NewToken(api.CreateAccessToken{Name: "admin", Role: api.RoleAdmin})
		NoError(t, ErrorOf(s.Client().CreateVolume(t.Context(), api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		for _, route := range []string{"PATCH /v1/settings", "POST /v1/node/settings/check"} {
			for _, r := range GuardedSettings() {
				n.WantReply(token, route, r, api.ReasonSocketOnly)
			}
		}
		r := S3Key("new")
		r.Set = Setting("deletion_delay=1d", "webhook.url=http://127.0.0.1:1/hidden-path", "webhook.token=hidden-bearer").Set
		s.MustChange(r)
		n.WantReply(token, "PATCH /v1/settings", Setting("cost.egress_per_gib=0"), "")
		s.WantSetting("cost.egress_per_gib", "site 0")
		if got, _ := n.Gateway().Current().Webhook.Token(); got != "hidden-bearer" {
			t.Errorf("the bearer token is %q", got)
		}
		viewer := s.NewToken(api.CreateAccessToken{Name: "viewer", Role: api.RoleViewer})
		const hook = "http://127.0.0.1:1/hidden-path"
		for _, slip := range []api.ChangeSettings{Setting(hook + "?wait=true"), Setting("hidden-base64=="), Setting("webhook.format=" + hook), {Unset: []string{hook}}} {
			if ErrorOf(s.Client().ChangeSettings(t.Context(), slip)) == nil || n.AsToken(viewer, "PATCH", "/v1/settings", slip).Code != http.StatusForbidden {
				t.Errorf("%+v was not refused", slip)
			}
		}
		seen := ""
		for _, path := range []string{"settings", "node/settings", "node/config", "overview", "events", "audit"} {
			seen += s.Nodes[0].AsToken(token, "GET", "/v1/"+path, nil).Body.String()
		}
		s.MustChange(api.ChangeSettings{Unset: []string{"webhook.url"}})
		if seen += s.W.Logs(); strings.Contains(seen, "hidden-") || !strings.Contains(seen, `\"deletion_delay\":\"1d\"`) {
			t.Errorf("a secret is visible, or the change is not audited:\n%s", seen)
		}
		n.WantReply(token, "DELETE /v1/volumes/v", api.DeleteVolume{Purge: true}, "")
		time.Sleep(time.Minute)
		NoError(t, ErrorOf(s.Client().UndeleteVolume(t.Context(), "v", api.UndeleteVolume{})))
	})
}

func TestReloadedDelayIsInForce(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")})
		t, n := w.T, s.Nodes[0]
		NoError(t, ErrorOf(n.Client.AddMirror(t.Context(), api.AddMirror{Name: "far", URL: w.NewBucket("far").URL, ChangeMirror: api.ChangeMirror{DeleteAfterSeconds: new(0.0)}})))
		n.Cfg.DeletionDelay = time.Hour
		NoError(t, n.Reload())
		var me api.Principal
		NoError(t, json.Unmarshal(n.AsToken(s.NewToken(api.CreateAccessToken{Name: "t", Role: api.RoleAdmin}), "GET", "/v1/whoami", nil).Body.Bytes(), &me))
		time.Sleep(2 * time.Second)
		if inMirror := n.Gateway().Parts.Mirrors.Find("far").DeleteAfter; me.DeletionDelaySeconds != 3600 || inMirror != time.Hour {
			t.Errorf("a token's delay is %v s, and the mirror's %v", me.DeletionDelaySeconds, inMirror)
		}
	})
}

func TestEveryNodeTriesAnS3Key(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, far := w.T, w.T.Context(), w.NewBucket("far")
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3})
		d, c, last := WorldDisk(s.Nodes[0], api.CreateVolume{Ack: "object", Flush: "object"}), s.Client(), s.Nodes[2]
		NoError(t, ErrorOf(c.AddMirror(ctx, api.AddMirror{Name: "far", URL: far.URL})))
		w.DeniesKey.Store(new(func(id string, at SimStore, op objectstore.Op) bool {
			return map[string]bool{"read-only": op == objectstore.OpPut, "two-nodes": at.Process.Node == last, "one-bucket": at.Target == far}[id]
		}))
		for id, refusal := range map[string]string{WrongS3Key: "sim-first", "read-only": "sim-first", "two-nodes": "on a3:", "one-bucket": "sim-far"} {
			r := S3Key(id)
			r.Force = true
			WantRefusal(t, ErrorOf(c.ChangeSettings(ctx, r)), refusal)
			s.WantSetting(config.S3Key, "default ")
		}
		d.MustFill('a')

		last.Crash() // it still holds its lease
		if out := s.MustChange(S3Key("new")); fmt.Sprint(out.Unreachable) != "[a3]" {
			t.Errorf("unreachable: %v", out.Unreachable)
		}
		time.Sleep(time.Second) // for requests in flight
		w.DeniesKey.Store(new(func(id string, _ SimStore, _ objectstore.Op) bool { return id != "new" }))
		WantRefusal(t, ErrorOf(c.ChangeSettings(ctx, api.ChangeSettings{Unset: []string{config.S3Key}})), "sim-first")
		NoError(t, s.Start())
		time.Sleep(30 * time.Second)
		NoError(t, c.MoveVolume(ctx, "v", api.MoveVolume{Node: last.Name}))
		d.MustHoldAt(last, 'a')
		d.MustFill('b')
		NoError(t, ErrorOf(c.WaitMirror(ctx, "far", api.WaitMirror{})))
		if h, err := c.Health(ctx); err != nil || h.Verdict != api.SeverityOK {
			t.Errorf("%+v, %v", h, err)
		}
	})
}

func TestPendingRestartNamesTheNodes(t *testing.T) {
	OnSites(t, func(t *testing.T, s *WorldSite) {
		d := WorldDisk(s.Nodes[0], api.CreateVolume{})
		for _, size := range []string{"256MiB", "128MiB"} {
			d.MustFill(size[0])
			s.MustChange(Setting("cache.journal=" + size))
			for i, n := range s.Nodes {
				time.Sleep(10 * time.Second)
				p := ProblemOf(t, n.Gateway(), api.ProblemRestartPending)
				if p == nil || len(p.Nodes) != len(s.Nodes)-i || !strings.Contains(p.Summary, n.Name) || p.Severity != api.SeverityNotice {
					t.Fatalf("before the restart of %s: %+v", n.Name, p)
				} else if p := ProblemOf(t, n.Gateway(), api.ProblemSettingsDiffer); p != nil {
					t.Error(p)
				}
				n.Crash()
				NoError(t, s.Start())
			}
			time.Sleep(10 * time.Second)
			s.WantSetting("cache.journal", "site "+size)
			d.MustHoldAt(s.Nodes[0], size[0])
			if p := ProblemOf(t, s.Nodes[0].Gateway(), api.ProblemRestartPending); p != nil {
				t.Error(p)
			}
		}
		if len(s.Nodes) == 1 {
			s.MustChange(Setting("bucket.extend_locks=true"))
			time.Sleep(61 * time.Minute)
			if p := ProblemOf(t, s.Nodes[0].Gateway(), api.ProblemRestartPending); p == nil || p.Severity != api.SeverityWarning {
				t.Errorf("a forgotten guard: %+v", p)
			}
		}
	})
}

func TestSettingsSurviveFoundingJoiningAndCrashes(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, s := w.T, w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first")})
		s.MustChange(Setting("deletion_delay=1d"))
		joiner, small := s.AddNode(), s.AddNode()
		NoError(t, joiner.Start())
		for _, own := range []string{"deletion_delay=1h", "log.level=error"} {
			NoError(t, ErrorOf(joiner.Client.ChangeSettings(t.Context(), Setting(own))))
		}
		NoError(t, s.Start())
		time.Sleep(10 * time.Second)
		s.WantSetting("deletion_delay", "site 1d")
		s.WantSetting("log.level", "default info")

		var changes sync.WaitGroup
		keys := []string{"cost.egress_per_gib", "cost.storage_per_gib", "cost.get_per_thousand"}
		for i, n := range s.Nodes {
			changes.Go(func() { _, _ = n.Client.ChangeSettings(t.Context(), Setting(keys[i]+"=0.1")) })
		}
		changes.Wait()
		s.Crash()
		NoError(t, small.Start()) // without quorum
		time.Sleep(10 * time.Second)
		for _, key := range keys {
			s.WantSetting(key, "site 0.1")
		}
		MustFailBecause(t, ErrorOf(small.Client.ChangeSettings(t.Context(), Setting("deletion_delay=1h"))), api.ReasonNoQuorum, "quorum")

		// A node that was down could not object.
		NoError(t, s.Start())
		NoError(t, small.Stop())
		small.Cfg.Memory = 512 * units.MiB
		small.Cfg.Complete()
		s.MustChange(Setting("cache.map_memory=400MiB", "deletion_delay=2d"))
		for range 2 {
			small.Crash()
			NoError(t, s.Start())
			time.Sleep(10 * time.Second)
			s.WantSetting("deletion_delay", "site 2d")
			if !HasProblem(t, small.Gateway(), "node_impaired:site_settings_rejected") {
				t.Error("the conflict is not reported")
			}
		}
		s.MustChange(api.ChangeSettings{Unset: []string{"cache.map_memory"}})
		if time.Sleep(10 * time.Second); HasProblem(t, small.Gateway(), "node_impaired:site_settings_rejected") {
			t.Error("the conflict is still reported")
		}
	})
}

func TestCrashDuringAKeysTrialChangesNothing(t *testing.T) {
	OnSites(t, func(t *testing.T, s *WorldSite) {
		n, r := s.Nodes[0], S3Key("new")
		r.Set = Setting("deletion_delay=1d").Set
		time.AfterFunc(3*RoundTrip, n.Crash)
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		if ErrorOf(n.Client.ChangeSettings(ctx, r)) == nil {
			t.Fatal("the change was acknowledged")
		}
		NoError(t, s.Start())
		s.WantSetting("deletion_delay", "default ")
		s.WantSetting(config.S3Key, "default ")
	})
}

func TestSettingsNeedLevel7(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		s := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Level: 6, Configure: func(c *config.Config) { c.DeletionDelay = time.Hour }})
		WantRefusal(w.T, ErrorOf(s.Client().ChangeSettings(w.T.Context(), Setting("deletion_delay=1d"))), "upgrade finalize")
		NoError(w.T, ErrorOf(s.Client().FinalizeUpgrade(w.T.Context())))
		s.WantSetting("deletion_delay", "file 1h")
		if text, err := os.ReadFile(filepath.Join(s.Nodes[0].Cfg.DataDir, "catalog")); err != nil || strings.Contains(string(text), "settings") {
			w.T.Errorf("%s, %v", text, err)
		}
	})
}

func TestRebuildCarriesSettings(t *testing.T) {
	OnSites(t, func(t *testing.T, lost *WorldSite) {
		WorldDisk(lost.Nodes[0], api.CreateVolume{}).MustFill('a')
		r := S3Key("old")
		r.Set = Setting("encryption.default=true", "log.level=debug").Set
		lost.MustChange(r)
		time.Sleep(time.Minute)
		lost.Wipe()
		o := lost.Options
		o.Configure = func(c *config.Config) { c.Log.Level = "warn" }
		s := lost.W.NewSite("b", o)
		NoError(t, ErrorOf(s.Client().PromoteSite(t.Context(), api.PromoteSite{Rebuild: new(api.RebuildSite)})))
		time.Sleep(time.Second)
		s.WantSetting("encryption.default", "site true")
		s.WantSetting("log.level", "file warn")
		s.WantSetting(config.S3Key, "default ")
	})
}
