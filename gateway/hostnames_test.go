package gateway

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	iscsiclient "github.com/isergate/isergate/iser/initiator"
)

func mustListHosts(t *testing.T, c *api.Client, want ...api.Host) {
	t.Helper()
	got, err := c.Hosts(t.Context())
	for i := range got {
		got[i].Paths = nil // see paths_test.go
	}
	if err != nil || !reflect.DeepEqual(got, append([]api.Host{}, want...)) {
		t.Fatalf("got hosts %+v (%v), want %+v", got, err, want)
	}
}

func TestHostNames(t *testing.T) {
	for _, size := range []int{1, 3} {
		runWorld(t, 1, func(w *simWorld) {
			t, ctx := w.t, w.t.Context()
			site := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: size})
			first, last := site.nodes[0], site.nodes[size-1]
			noError(t, errorOf(first.client.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
			for range 2 {
				noError(t, errorOf(first.client.AddHost(ctx, "db1", api.AddHost{Initiator: strings.ToUpper(initiator)})))
			}
			mustFailBecause(t, errorOf(last.client.AddHost(ctx, "db1", api.AddHost{Initiator: initiator + "2", Rename: true})), api.ReasonAlreadyExists, initiator)
			mustFailBecause(t, errorOf(last.client.AddHost(ctx, "db2", api.AddHost{Initiator: initiator})), api.ReasonAlreadyExists, "host db1")
			for _, name := range []string{"iqn.db", "EUI.1", "-f", "a b"} {
				wantCode(t, errorOf(last.client.AddHost(ctx, name, api.AddHost{Initiator: initiator + "2"})), api.CodeInvalid, "invalid host name")
			}
			wantCode(t, errorOf(last.client.DetachVolume(api.Idempotent(ctx), "v", "typo")), api.CodeInvalid, "no host")

			a, err := last.client.AttachVolume(ctx, "v", "db1", api.AttachVolume{})
			noError(t, err)
			noError(t, errorOf(last.client.AttachVolume(ctx, "v", initiator+"2", api.AttachVolume{})))
			site.crash()
			noError(t, site.start())
			time.Sleep(10 * time.Second)
			host := w.newHost(initiator)
			host.chap = &iscsiclient.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}
			noError(t, errorOf(host.login(last, a.Target)))
			mustListHosts(t, first.client,
				api.Host{Name: "db1", Initiator: initiator, Volumes: []string{"v"}, Sessions: 1}, api.Host{Initiator: initiator + "2", Volumes: []string{"v"}})

			noError(t, errorOf(first.client.AddHost(ctx, "db2", api.AddHost{Initiator: initiator, Rename: true})))
			if sessions, err := first.client.ClusterSessions(ctx); err != nil || len(sessions.Items) != 1 || sessions.Items[0].HostName != "db2" {
				t.Fatalf("sessions after a rename: %+v, %v", sessions, err)
			}
			mustFailBecause(t, last.client.RemoveHost(ctx, "db2"), api.ReasonVolumeAttached, "volume detach v db2")
			noError(t, errorOf(last.client.DetachAll(ctx, "v")))
			for range 2 {
				noError(t, last.client.RemoveHost(api.Idempotent(ctx), "db2"))
			}
			mustListHosts(t, first.client)
		})
	}
}

func TestHostNamesReachOtherSites(t *testing.T) {
	runWorld(t, 2, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		o := siteOptions{bucket: w.newBucket("first"), keys: []string{strings.Repeat("1", 64)}}
		a, b := w.newSite("a", o).client(), w.newSite("b", o).client()
		db1, stale := api.Host{Name: "db1", Initiator: initiator, Volumes: []string{}}, api.Host{Name: "db1", Initiator: initiator + "2", Volumes: []string{}}
		noError(t, errorOf(a.AddHost(ctx, "db1", api.AddHost{Initiator: db1.Initiator})))
		noError(t, errorOf(b.AddHost(ctx, "db1", api.AddHost{Initiator: stale.Initiator})))
		export, err := a.ExportConfig(ctx, api.ExportConfig{})
		noError(t, err)

		// An import never replaces a name, and says when it leaves one out.
		old := w.newSite("old", siteOptions{bucket: w.newBucket("second"), level: 5}).client()
		mustFailBecause(t, errorOf(old.AddHost(ctx, "db1", api.AddHost{Initiator: initiator})), api.ReasonUpgradeIncomplete, "upgrade finalize")
		for _, c := range []*api.Client{b, old} {
			if done, err := c.ImportConfig(ctx, api.ImportConfig{Export: export}); err != nil || len(done.Warnings) != 1 || len(done.Changes) != 0 {
				t.Fatalf("%+v, %v", done, err)
			}
		}
		mustListHosts(t, b, stale)
		noError(t, errorOf(old.FinalizeUpgrade(ctx)))
		noError(t, errorOf(old.ImportConfig(ctx, api.ImportConfig{Export: export})))
		mustListHosts(t, old, db1)

		// A promotion does, because the published names are current.
		noError(t, errorOf(a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		noError(t, errorOf(a.AttachVolume(ctx, "v", "db1", api.AttachVolume{})))
		noError(t, errorOf(a.PublishSite(ctx, api.PublishSite{})))
		noError(t, errorOf(b.FollowSite(ctx, api.FollowSite{URL: o.bucket.url})))
		time.Sleep(time.Minute)
		noError(t, errorOf(a.HandOverSite(ctx, api.HandOverSite{})))
		noError(t, errorOf(b.PromoteSite(ctx, api.PromoteSite{})))
		db1.Volumes = []string{"v"}
		mustListHosts(t, b, db1)
	})
}

func TestScopedTokenLearnsNoHostName(t *testing.T) {
	onEachPlatformIfLong(t, func(p *platform) {
		ctx, c := p.Context(), p.remote(p.scopedToken(api.Scope{Prefix: "a."}), p.nodes...)
		p.ok(errorOf(p.first.AddHost(ctx, "hidden", api.AddHost{Initiator: initiator})))
		p.create("a.own")
		p.ok(errorOf(c.CreateSnapshot(ctx, "a.own", api.CreateSnapshot{Name: "s"})))
		known, unknown := errorOf(c.AttachVolume(ctx, "a.own", "hidden", api.AttachVolume{})), errorOf(c.AttachVolume(ctx, "a.own", "absent", api.AttachVolume{}))
		if known == nil || strings.ReplaceAll(known.Error(), "hidden", "absent") != unknown.Error() {
			p.Errorf("a name gives %v, and an unknown one %v", known, unknown)
		}
		wantCode(p.T, errorOf(c.Attachments(ctx, "", "hidden")), api.CodeInvalid, "")
		check := func(reply any, err error) {
			p.Helper()
			if text, _ := json.Marshal(reply); err != nil || !strings.Contains(string(text), initiator) || strings.Contains(string(text), "hidden") {
				p.Errorf("%s, %v", text, err)
			}
		}
		check(c.AttachVolume(ctx, "a.own", initiator, api.AttachVolume{}))
		check(c.AttachVolume(ctx, "a.own@s", initiator, api.AttachVolume{}))
		check(c.Attachments(ctx, "", ""))
		check(c.Volume(ctx, "a.own"))
		check(c.Volumes(ctx))
		check(c.Snapshots(ctx, "a.own"))
		// A driver logs in by itself, so the host's script leaves its target alone.
		wantCode(p.T, errorOf(p.first.ConnectHost(ctx, "hidden", api.ConnectHost{})), api.CodeConflict, "no volume is attached")
		check(c.DetachAll(ctx, "a.own"))
	})
}
