package volumes

import (
	"encoding/json"
	"reflect"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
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
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			site := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: size})
			first, last := site.Nodes[0], site.Nodes[size-1]
			NoError(t, ErrorOf(first.Client.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
			for range 2 {
				NoError(t, ErrorOf(first.Client.AddHost(ctx, "db1", api.AddHost{Initiator: strings.ToUpper(Initiator)})))
			}
			MustFailBecause(t, ErrorOf(last.Client.AddHost(ctx, "db1", api.AddHost{Initiator: Initiator + "2", Rename: true})), api.ReasonAlreadyExists, Initiator)
			MustFailBecause(t, ErrorOf(last.Client.AddHost(ctx, "db2", api.AddHost{Initiator: Initiator})), api.ReasonAlreadyExists, "host db1")
			for _, name := range []string{"iqn.db", "EUI.1", "-f", "a b"} {
				WantCode(t, ErrorOf(last.Client.AddHost(ctx, name, api.AddHost{Initiator: Initiator + "2"})), api.CodeInvalid, "invalid host name")
			}
			WantCode(t, ErrorOf(last.Client.DetachVolume(api.Idempotent(ctx), "v", "typo")), api.CodeInvalid, "no host")

			a, err := last.Client.AttachVolume(ctx, "v", "db1", api.AttachVolume{})
			NoError(t, err)
			NoError(t, ErrorOf(last.Client.AttachVolume(ctx, "v", Initiator+"2", api.AttachVolume{})))
			site.Crash()
			NoError(t, site.Start())
			time.Sleep(10 * time.Second)
			host := w.NewHost(Initiator)
			host.Chap = &iscsiclient.CHAP{User: a.CHAP.User, Secret: a.CHAP.Secret}
			NoError(t, ErrorOf(host.Login(last, a.Target)))
			mustListHosts(t, first.Client,
				api.Host{Name: "db1", Initiator: Initiator, Volumes: []string{"v"}, Sessions: 1}, api.Host{Initiator: Initiator + "2", Volumes: []string{"v"}})

			NoError(t, ErrorOf(first.Client.AddHost(ctx, "db2", api.AddHost{Initiator: Initiator, Rename: true})))
			if sessions, err := first.Client.ClusterSessions(ctx); err != nil || len(sessions.Items) != 1 || sessions.Items[0].HostName != "db2" {
				t.Fatalf("sessions after a rename: %+v, %v", sessions, err)
			}
			MustFailBecause(t, last.Client.RemoveHost(ctx, "db2"), api.ReasonVolumeAttached, "volume detach v db2")
			NoError(t, ErrorOf(last.Client.DetachAll(ctx, "v")))
			for range 2 {
				NoError(t, last.Client.RemoveHost(api.Idempotent(ctx), "db2"))
			}
			mustListHosts(t, first.Client)
		})
	}
}

func TestHostNamesReachOtherSites(t *testing.T) {
	RunWorld(t, 2, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		o := SiteOptions{Bucket: w.NewBucket("first"), Keys: []string{strings.Repeat("1", 64)}}
		a, b := w.NewSite("a", o).Client(), w.NewSite("b", o).Client()
		db1, stale := api.Host{Name: "db1", Initiator: Initiator, Volumes: []string{}}, api.Host{Name: "db1", Initiator: Initiator + "2", Volumes: []string{}}
		NoError(t, ErrorOf(a.AddHost(ctx, "db1", api.AddHost{Initiator: db1.Initiator})))
		NoError(t, ErrorOf(b.AddHost(ctx, "db1", api.AddHost{Initiator: stale.Initiator})))
		export, err := a.ExportConfig(ctx, api.ExportConfig{})
		NoError(t, err)

		// An import never replaces a name, and says when it leaves one out.
		old := w.NewSite("old", SiteOptions{Bucket: w.NewBucket("second"), Level: 5}).Client()
		MustFailBecause(t, ErrorOf(old.AddHost(ctx, "db1", api.AddHost{Initiator: Initiator})), api.ReasonUpgradeIncomplete, "upgrade finalize")
		for _, c := range []*api.Client{b, old} {
			if done, err := c.ImportConfig(ctx, api.ImportConfig{Export: export}); err != nil || len(done.Warnings) != 1 || len(done.Changes) != 0 {
				t.Fatalf("%+v, %v", done, err)
			}
		}
		mustListHosts(t, b, stale)
		NoError(t, ErrorOf(old.FinalizeUpgrade(ctx)))
		NoError(t, ErrorOf(old.ImportConfig(ctx, api.ImportConfig{Export: export})))
		mustListHosts(t, old, db1)

		// A promotion does, because the published names are current.
		NoError(t, ErrorOf(a.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		NoError(t, ErrorOf(a.AttachVolume(ctx, "v", "db1", api.AttachVolume{})))
		NoError(t, ErrorOf(a.PublishSite(ctx, api.PublishSite{})))
		NoError(t, ErrorOf(b.FollowSite(ctx, api.FollowSite{URL: o.Bucket.URL})))
		time.Sleep(time.Minute)
		NoError(t, ErrorOf(a.HandOverSite(ctx, api.HandOverSite{})))
		NoError(t, ErrorOf(b.PromoteSite(ctx, api.PromoteSite{})))
		db1.Volumes = []string{"v"}
		mustListHosts(t, b, db1)
	})
}

func TestScopedTokenLearnsNoHostName(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx, c := p.Context(), p.Remote(p.ScopedToken(api.Scope{Prefix: "a."}), p.Nodes...)
		p.Ok(ErrorOf(p.First.AddHost(ctx, "hidden", api.AddHost{Initiator: Initiator})))
		p.Create("a.own")
		p.Ok(ErrorOf(c.CreateSnapshot(ctx, "a.own", api.CreateSnapshot{Name: "s"})))
		known, unknown := ErrorOf(c.AttachVolume(ctx, "a.own", "hidden", api.AttachVolume{})), ErrorOf(c.AttachVolume(ctx, "a.own", "absent", api.AttachVolume{}))
		if known == nil || strings.ReplaceAll(known.Error(), "hidden", "absent") != unknown.Error() {
			p.Errorf("a name gives %v, and an unknown one %v", known, unknown)
		}
		WantCode(p.T, ErrorOf(c.Attachments(ctx, "", "hidden")), api.CodeInvalid, "")
		check := func(reply any, err error) {
			p.Helper()
			if text, _ := json.Marshal(reply); err != nil || !strings.Contains(string(text), Initiator) || strings.Contains(string(text), "hidden") {
				p.Errorf("%s, %v", text, err)
			}
		}
		check(c.AttachVolume(ctx, "a.own", Initiator, api.AttachVolume{}))
		check(c.AttachVolume(ctx, "a.own@s", Initiator, api.AttachVolume{}))
		check(c.Attachments(ctx, "", ""))
		check(c.Volume(ctx, "a.own"))
		check(c.Volumes(ctx))
		check(c.Snapshots(ctx, "a.own"))
		// A driver logs in by itself, so the host's script leaves its target alone.
		WantCode(p.T, ErrorOf(p.First.ConnectHost(ctx, "hidden", api.ConnectHost{})), api.CodeConflict, "no volume is attached")
		check(c.DetachAll(ctx, "a.own"))
	})
}
