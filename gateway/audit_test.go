package gateway

import (
	"fmt"
	"io"
	"net/http/httptest"
	"os"
	"os/user"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/diskimage"
)

func auditHas(t *testing.T, n *Node, want func(api.AuditEntry) bool) {
	t.Helper()
	if entries, err := n.Audit(t.Context()); !slices.ContainsFunc(entries, want) {
		t.Errorf("the entry is missing from %+v (%v)", entries, err)
	}
}

func TestRefusalsAreAudited(t *testing.T) {
	t.Parallel()
	var log syncBuffer
	n, err := tryNode(t, testConfig(t), &log)
	noError(t, err)
	viewer, scoped := newAccessToken(t, n, api.RoleViewer), newPlatform(t, n).scopedToken(api.Scope{Prefix: "k-"})
	callRemote(n, viewer, "DELETE", "/v1/volumes/db", api.DeleteVolume{Purge: true})
	callRemote(n, viewer, "GET", "/v1/restore?from=s3://id:hidden@bucket", nil)
	callRemote(n, scoped, "GET", "/v1/volumes/db/image", nil)
	callRemote(n, scoped, "GET", "/v1/volumes/db", nil) // with which the command line begins a deletion
	callRemote(n, "wrong", "GET", "/v1/volumes", nil)
	for _, want := range []api.AuditEntry{
		{Principal: "viewer", Path: "/v1/volumes/db", Request: `{"purge":true}`, Outcome: "forbidden"},
		{Principal: "viewer", Path: "/v1/restore", Outcome: "forbidden"},
		{Principal: "k-driver", Path: "/v1/volumes/db/image", Outcome: "out_of_scope"},
		{Principal: "k-driver", Path: "/v1/volumes/db", Outcome: "out_of_scope"},
		{Principal: api.UnknownCaller, Path: "/v1/volumes", Outcome: "denied"},
	} {
		auditHas(t, n, func(e api.AuditEntry) bool {
			return e.Remote != "" && want == api.AuditEntry{Principal: e.Principal, Path: e.Path, Request: e.Request, Outcome: e.Outcome}
		})
	}
	if !slices.ContainsFunc(strings.Split(log.String(), "\n"), func(line string) bool {
		return strings.Contains(line, "deleteVolume") && strings.Contains(line, "purge") && strings.Contains(line, "192.0.2.1")
	}) {
		t.Errorf("the process log lacks the whole entry:\n%s", log.String())
	}
}

func TestAuditNamesTheLocalUserAndImportedEntries(t *testing.T) {
	t.Parallel()
	n := startNode(t, testConfig(t))
	target := api.ExportedTarget{Name: iqn}
	for i := range 40 {
		target.ACLs = append(target.ACLs, api.ACL{Initiator: fmt.Sprint(initiator, "-", i, "-x")})
	}
	noError(t, errorOf(socketClient(t, n).ImportConfig(t.Context(), api.ImportConfig{Export: api.Export{Version: 1, Targets: []api.ExportedTarget{target}}})))
	name := strconv.Itoa(os.Geteuid())
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	for _, acl := range target.ACLs {
		auditHas(t, n, func(e api.AuditEntry) bool {
			return e.Principal == "@socket" && strings.HasSuffix(e.User, name) && strings.Contains(e.Changes, "acl add "+iqn+" "+acl.Initiator)
		})
	}
}

// stalledReply has a client that reads nothing, so a write ends only at a deadline.
type stalledReply struct {
	*httptest.ResponseRecorder
	expired chan struct{}
}

func (r stalledReply) Write([]byte) (int, error) {
	<-r.expired
	return 0, os.ErrDeadlineExceeded
}

func (r stalledReply) SetWriteDeadline(at time.Time) error {
	time.AfterFunc(time.Until(at), func() { close(r.expired) })
	return nil
}

// The token is revoked at another node, while one client does not read and the other does not send.
func TestRevocationEndsTransfers(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 3)
		p, ctx, n := newPlatform(t, nodes...), t.Context(), nodes[2]
		p.ok(errorOf(p.first.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		token := newAccessToken(t, n, api.RoleOperator)
		recorded := func(action, outcome string) {
			t.Helper()
			auditHas(t, n, func(e api.AuditEntry) bool { return e.Action == action && e.Outcome == outcome })
		}

		request, download := httptest.NewRequestWithContext(ctx, "GET", "/v1/volumes/v/image", nil), stalledReply{httptest.NewRecorder(), make(chan struct{})}
		request.Header.Set("Authorization", "Bearer "+token)
		go n.servers.remoteHandler().ServeHTTP(download, request)

		image, sender := io.Pipe()
		uploaded := make(chan error)
		go func() {
			r := api.ImportImage{Volume: api.CreateVolume{Name: "w"}, Format: diskimage.Raw, Length: 1 << 20}
			uploaded <- errorOf(p.remote(token, n).ImportImage(ctx, r, image))
		}()
		p.ok(errorOf(sender.Write(make([]byte, 256<<10))))
		time.Sleep(5 * time.Second)
		recorded("exportImage", "started")
		recorded("importImage", "started")

		p.ok(p.first.RevokeAccessToken(ctx, "operator"))
		time.Sleep(20 * time.Second)
		recorded("exportImage", "access_ended")
		recorded("importImage", "access_ended")
		p.ok(sender.Close())
		if <-uploaded == nil {
			t.Error("the import has succeeded")
		}
	})
}

func TestTokensShowCreatorAndLastUse(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx := w.t, w.t.Context()
		nodes := w.newSite("a", siteOptions{bucket: w.newBucket("first"), nodes: 3}).nodes
		n := nodes[0].gateway()
		listed := func(name string) api.AccessToken {
			all, err := nodes[1].client.AccessTokens(ctx)
			noError(t, err)
			return all[slices.IndexFunc(all, func(x api.AccessToken) bool { return x.Name == name })]
		}
		short, err := nodes[0].client.CreateAccessToken(ctx, api.CreateAccessToken{Name: "short", Role: api.RoleAdmin, ValidSeconds: new(3600.0)})
		noError(t, err)
		for name, seconds := range map[string]*float64{"endless": nil, "longer": new(7200.0), "shorter": new(60.0)} {
			callRemote(n, short.Secret, "POST", "/v1/tokens", api.CreateAccessToken{Name: name, Role: api.RoleAdmin, ValidSeconds: seconds})
			time.Sleep(time.Second)
			if x := listed(name); x.CreatedBy != "short" || x.OutlivesCreator != (name != "shorter") || x.LastUsed != nil {
				t.Errorf("%+v", x)
			}
		}
		events, err := nodes[0].client.Events(ctx, "")
		if events = slices.DeleteFunc(events, func(e api.Event) bool { return e.Type != "token_outlives_creator" }); len(events) != 2 {
			t.Errorf("%+v, %v", events, err)
		}

		stored := map[time.Time]bool{}
		for range 5 {
			callRemote(n, short.Secret, "GET", "/v1/whoami", nil)
			time.Sleep(time.Minute + time.Second)
			if x := listed("short"); x.LastUsed == nil || x.CreatedBy != "@socket" {
				t.Fatalf("at another node: %+v", x)
			}
			stored[new(n.catalog.State()).Token("short").LastUsed] = true
		}
		if len(stored) != 1 {
			t.Errorf("the use was stored %d times within an hour", len(stored))
		}
	})
}

// A node of the last release must be able to read the catalogue.
func TestTokenRecordsNeedLevel6(t *testing.T) {
	for _, level := range []int{5, 0} {
		runWorld(t, 1, func(w *simWorld) {
			t, ctx := w.t, w.t.Context()
			node := w.newSite("a", siteOptions{bucket: w.newBucket("first"), level: level}).nodes[0]
			token, err := node.client.CreateAccessToken(ctx, api.CreateAccessToken{Name: "t", Role: api.RoleViewer})
			noError(t, err)
			var last time.Time
			for _, pause := range []time.Duration{10 * time.Minute, time.Hour} {
				last = time.Now().Truncate(time.Second)
				callRemote(node.gateway(), token.Secret, "GET", "/v1/whoami", nil)
				time.Sleep(pause)
			}
			stored := node.gateway().catalog.State().Tokens[0]
			if level == 5 && stored != stored.BelowLevel6() || level == 0 && !stored.LastUsed.Equal(last) {
				t.Errorf("level %d: %+v", level, stored)
			}
			_, err = node.client.CreateAccessToken(ctx, api.CreateAccessToken{Name: "k", Role: api.RoleViewer, Scope: api.Scope{Prefix: "k-", MaxHosts: 1}})
			if (api.ReasonOf(err) == api.ReasonUpgradeIncomplete) != (level == 5) {
				t.Errorf("level %d: %v", level, err)
			}
		})
	}
}
