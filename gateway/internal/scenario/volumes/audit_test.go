package volumes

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
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func auditHas(t *testing.T, n *Node, want func(api.AuditEntry) bool) {
	t.Helper()
	if entries, err := n.Audit(t.Context()); !slices.ContainsFunc(entries, want) {
		t.Errorf("the entry is missing from %+v (%v)", entries, err)
	}
}

func TestRefusalsAreAudited(t *testing.T) {
	t.Parallel()
	var log SyncBuffer
	n, err := TryNode(t, NodeConfig(t), &log)
	NoError(t, err)
	viewer, scoped := NewAccessToken(t, n, api.RoleViewer), NewPlatform(t, n).ScopedToken(api.Scope{Prefix: "k-"})
	CallRemote(n, viewer, "DELETE", "/v1/volumes/db", api.DeleteVolume{Purge: true})
	CallRemote(n, viewer, "GET", "/v1/restore?from=s3://id:hidden@bucket", nil)
	CallRemote(n, scoped, "GET", "/v1/volumes/db/image", nil)
	CallRemote(n, scoped, "GET", "/v1/volumes/db", nil) // with which the command line begins a deletion
	CallRemote(n, "wrong", "GET", "/v1/volumes", nil)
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
	n := StartNode(t, NodeConfig(t))
	target := api.ExportedTarget{Name: IQN}
	for i := range 40 {
		target.ACLs = append(target.ACLs, api.ACL{Initiator: fmt.Sprint(Initiator, "-", i, "-x")})
	}
	NoError(t, ErrorOf(SocketClient(t, n).ImportConfig(t.Context(), api.ImportConfig{Export: api.Export{Version: 1, Targets: []api.ExportedTarget{target}}})))
	name := strconv.Itoa(os.Geteuid())
	if u, err := user.LookupId(name); err == nil {
		name = u.Username
	}
	for _, acl := range target.ACLs {
		auditHas(t, n, func(e api.AuditEntry) bool {
			return e.Principal == "@socket" && strings.HasSuffix(e.User, name) && strings.Contains(e.Changes, "acl add "+IQN+" "+acl.Initiator)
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
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 3)
		p, ctx, n := NewPlatform(t, nodes...), t.Context(), nodes[2]
		p.Ok(ErrorOf(p.First.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})))
		token := NewAccessToken(t, n, api.RoleOperator)
		recorded := func(action, outcome string) {
			t.Helper()
			auditHas(t, n, func(e api.AuditEntry) bool { return e.Action == action && e.Outcome == outcome })
		}

		request, download := httptest.NewRequestWithContext(ctx, "GET", "/v1/volumes/v/image", nil), stalledReply{httptest.NewRecorder(), make(chan struct{})}
		request.Header.Set("Authorization", "Bearer "+token)
		go n.Parts.RemoteHandler().ServeHTTP(download, request)

		image, sender := io.Pipe()
		uploaded := make(chan error)
		go func() {
			r := api.ImportImage{Volume: api.CreateVolume{Name: "w"}, Format: diskimage.Raw, Length: 1 << 20}
			uploaded <- ErrorOf(p.Remote(token, n).ImportImage(ctx, r, image))
		}()
		p.Ok(ErrorOf(sender.Write(make([]byte, 256<<10))))
		time.Sleep(5 * time.Second)
		recorded("exportImage", "started")
		recorded("importImage", "started")

		p.Ok(p.First.RevokeAccessToken(ctx, "operator"))
		time.Sleep(20 * time.Second)
		recorded("exportImage", "access_ended")
		recorded("importImage", "access_ended")
		p.Ok(sender.Close())
		if <-uploaded == nil {
			t.Error("the import has succeeded")
		}
	})
}

func TestTokensShowCreatorAndLastUse(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx := w.T, w.T.Context()
		nodes := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Nodes: 3}).Nodes
		n := nodes[0].Gateway()
		listed := func(name string) api.AccessToken {
			all, err := nodes[1].Client.AccessTokens(ctx)
			NoError(t, err)
			return all[slices.IndexFunc(all, func(x api.AccessToken) bool { return x.Name == name })]
		}
		short, err := nodes[0].Client.CreateAccessToken(ctx, api.CreateAccessToken{Name: "short", Role: api.RoleAdmin, ValidSeconds: new(3600.0)})
		NoError(t, err)
		for name, seconds := range map[string]*float64{"endless": nil, "longer": new(7200.0), "shorter": new(60.0)} {
			CallRemote(n, short.Secret, "POST", "/v1/tokens", api.CreateAccessToken{Name: name, Role: api.RoleAdmin, ValidSeconds: seconds})
			time.Sleep(time.Second)
			if x := listed(name); x.CreatedBy != "short" || x.OutlivesCreator != (name != "shorter") || x.LastUsed != nil {
				t.Errorf("%+v", x)
			}
		}
		events, err := nodes[0].Client.Events(ctx, "")
		if events = slices.DeleteFunc(events, func(e api.Event) bool { return e.Type != "token_outlives_creator" }); len(events) != 2 {
			t.Errorf("%+v, %v", events, err)
		}

		stored := map[time.Time]bool{}
		for range 5 {
			CallRemote(n, short.Secret, "GET", "/v1/whoami", nil)
			time.Sleep(time.Minute + time.Second)
			if x := listed("short"); x.LastUsed == nil || x.CreatedBy != "@socket" {
				t.Fatalf("at another node: %+v", x)
			}
			stored[new(n.Parts.Catalog.State()).Token("short").LastUsed] = true
		}
		if len(stored) != 1 {
			t.Errorf("the use was stored %d times within an hour", len(stored))
		}
	})
}

// A node of the last release must be able to read the catalogue.
func TestTokenRecordsNeedLevel6(t *testing.T) {
	for _, level := range []int{5, 0} {
		RunWorld(t, 1, func(w *SimWorld) {
			t, ctx := w.T, w.T.Context()
			node := w.NewSite("a", SiteOptions{Bucket: w.NewBucket("first"), Level: level}).Nodes[0]
			token, err := node.Client.CreateAccessToken(ctx, api.CreateAccessToken{Name: "t", Role: api.RoleViewer})
			NoError(t, err)
			var last time.Time
			for _, pause := range []time.Duration{10 * time.Minute, time.Hour} {
				last = time.Now().Truncate(time.Second)
				CallRemote(node.Gateway(), token.Secret, "GET", "/v1/whoami", nil)
				time.Sleep(pause)
			}
			stored := node.Gateway().Parts.Catalog.State().Tokens[0]
			if level == 5 && stored != stored.BelowLevel6() || level == 0 && !stored.LastUsed.Equal(last) {
				t.Errorf("level %d: %+v", level, stored)
			}
			_, err = node.Client.CreateAccessToken(ctx, api.CreateAccessToken{Name: "k", Role: api.RoleViewer, Scope: api.Scope{Prefix: "k-", MaxHosts: 1}})
			if (api.ReasonOf(err) == api.ReasonUpgradeIncomplete) != (level == 5) {
				t.Errorf("level %d: %v", level, err)
			}
		})
	}
}
