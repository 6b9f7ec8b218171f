package gateway_test

import (
	"encoding/base64"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway"
	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

func TestEveryRouteChecksTheRole(t *testing.T) {
	testtier.SlowUnderRace(t)
	t.Parallel()
	n := StartNode(t, NodeConfig(t))
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: IQN})
	viewer, operator, revoked := NewAccessToken(t, n, api.RoleViewer), NewAccessToken(t, n, api.RoleOperator), NewAccessToken(t, n, api.RoleAdmin)
	if err := n.RevokeAccessToken(t.Context(), "admin"); err != nil {
		t.Fatal(err)
	}
	adminOnly := strings.Fields(`listRestorable restoreVolume repointBucket repointStep exportConfig importConfig initCluster joinCluster
		createJoinToken rotateAuthority listTokens createToken revokeToken listAudit listClusterAudit readChunk writeChunk
		getNodeConfig probeBucket getSupportBundle finalizeUpgrade rotateKeys reloadNodeKeys rewrapVolume snapshotStep uploadVolume
		addMirror changeMirror removeMirror switchToMirror publishSite followSite promoteSite handOverSite stopStandby standbyStep
		startPass applyDelta getSettings changeSettings getNodeSettings checkSettings`)
	before := n.Parts.Catalog.State()
	for _, r := range append(api.Routes(), api.Route{Method: "GET", Path: "/metrics"}, api.Route{Method: "GET", Path: "/unknown"}) {
		for _, token := range []string{"", "wrong", revoked, before.Tokens[0].Hash} {
			if w := CallRemote(n, token, r.Method, r.Path, nil); w.Code != 401 {
				t.Errorf("%s %s with token %q: %d", r.Method, r.Path, token, w.Code)
			}
		}
		if w := CallRemote(n, viewer, r.Method, r.Path, nil); w.Code == 401 || (w.Code == 403) != (r.Method != "GET" || r.ID == "exportImage" || r.ID == "holdPast" || r.ID == "getImportDigests" || slices.Contains(adminOnly, r.ID)) {
			t.Errorf("%s %s as a viewer: %d", r.Method, r.Path, w.Code)
		}
	}
	if n.Parts.Catalog.State().Revision != before.Revision {
		t.Error("the catalogue has changed")
	}
	for _, r := range api.Routes() {
		w := CallRemote(n, operator, r.Method, r.Path, nil)
		if w.Code == 401 || w.Code == 500 || (w.Code == 403) != slices.Contains(adminOnly, r.ID) || strings.Contains(w.Body.String(), "route_not_found") {
			t.Errorf("%s as an operator: %d %s", r.ID, w.Code, w.Body)
		}
	}
	if w := CallRemote(n, operator, "PATCH", "/v1/cluster/nodes/1", api.ChangeNode{State: "gone"}); w.Code != 403 {
		t.Errorf("an operator removes a node: %d", w.Code)
	}
	if w := CallRemote(n, operator, "POST", "/v1/targets/{target}/luns", api.MapLUN{Volume: "v@s", From: n.Parts.Buckets.Main}); w.Code != 403 {
		t.Errorf("an operator opens a bucket for a drill: %d", w.Code)
	}
}

func TestNoRouteRevealsASecret(t *testing.T) {
	testtier.SlowUnderRace(t)
	t.Parallel()
	var seen SyncBuffer
	n, err := TryNode(t, NodeConfig(t), &seen)
	if err != nil {
		t.Fatal(err)
	}
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Target: IQN})
	const prefix = "do-not-tell-" // a multiple of three bytes, so its base64 is a prefix too
	const url = "s3://id:" + prefix + "@bucket/p"
	token := NewAccessToken(t, n, api.RoleAdmin)
	n.Secure(gateway.WithToken(prefix + "file"))
	bodies := map[string]any{
		"addACL":        api.AddACL{Initiator: Initiator, CHAPUser: "u", CHAPSecret: []byte(prefix + "1"), MutualUser: "m", MutualSecret: []byte(prefix + "2")},
		"rotateCHAP":    api.RotateCHAP{CHAPSecret: []byte(prefix + "3"), MutualSecret: []byte(prefix + "4")},
		"exportConfig":  api.ExportConfig{Passphrase: []byte(prefix + "5")},
		"importConfig":  api.ImportConfig{Export: api.Export{Version: 1}, Passphrase: []byte(prefix + "6")},
		"joinCluster":   api.JoinCluster{Token: prefix + "7"},
		"restoreVolume": api.RestoreVolume{From: url, Volume: "v"},
		"followSite":    api.FollowSite{URL: url},
		"mapLUN":        api.MapLUN{Volume: "v@s", From: url},
		"addMirror":     api.AddMirror{Name: "m", URL: url, Source: url},
		"changeMirror":  api.ChangeMirror{Credentials: &api.MirrorCredentials{AccessKeyID: prefix + "8", SecretAccessKey: prefix + "9"}},
		"repointBucket": api.RepointBucket{From: url, To: url},
	}
	for _, method := range []string{"POST", "PATCH", "GET", "DELETE"} {
		for _, r := range api.Routes() {
			for _, token := range []string{token, prefix + "file", prefix + "wrong"} {
				if r.Method == method {
					_, _ = seen.Write(CallRemote(n, token, method, r.Path, bodies[r.ID]).Body.Bytes())
				}
			}
		}
	}
	entries, err := n.Audit(t.Context())
	for _, who := range []string{"admin", "@token-file"} {
		for action, outcome := range map[string]string{"addACL": "ok", "rotateCHAP": "ok", "exportConfig": "ok", "deleteVolume": "volume_mapped"} {
			if !slices.ContainsFunc(entries, func(e api.AuditEntry) bool { return e.Principal == who && e.Action == action && e.Outcome == outcome }) {
				t.Errorf("no audit entry: %s %s %s (%v)", who, action, outcome, err)
			}
		}
	}
	for line := range strings.Lines(seen.String()) {
		for _, secret := range []string{prefix, base64.StdEncoding.EncodeToString([]byte(prefix)), token, n.Parts.Catalog.State().Tokens[0].Hash} {
			if strings.Contains(line, secret) {
				t.Errorf("%q appears in %.300s", secret, line)
			}
		}
	}
	if text, err := os.ReadFile(filepath.Join(n.Parts.Cfg.DataDir, "catalog")); err != nil || strings.Contains(string(text), token) {
		t.Errorf("the catalogue holds the token (%v)", err)
	}
}

func TestTokensAndLabelsSurviveClusterInit(t *testing.T) {
	t.Parallel()
	c, own := NodeConfig(t), OwnNet(t)
	c.Cluster.Listen, c.Portals[0].Listen = own+".1:7400", own+".1:7401"
	n := StartNode(t, c)
	token := NewAccessToken(t, n, api.RoleAdmin)
	WantCode(t, n.JoinCluster(t.Context(), api.JoinCluster{}), api.CodeConflict, "API tokens of its own")
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Labels: &api.Labels{"a": "b"}})
	for _, change := range [][2]string{{"POST", "/v1/cluster/init"}, {"DELETE", "/v1/tokens/admin"}} {
		if w := CallRemote(n, token, change[0], change[1], nil); w.Code != 200 {
			t.Fatalf("%s: %s", change, w.Body)
		}
		StopNode(t, n)
		n = StartNode(t, c)
		Until(t, "the node is ready", func() bool { return n.Parts.Member.Ready() == nil })
	}
	if _, ok := n.Parts.Principal(token); ok {
		t.Error("a restart brought back a revoked token")
	}
	if v, err := n.Volume(t.Context(), "v"); err != nil || v.Labels["a"] != "b" {
		t.Errorf("%v, %v", v.Labels, err)
	}
}

func TestAuditRecordsKnownQueryParameters(t *testing.T) {
	t.Parallel()
	n, err := TryNode(t, NodeConfig(t), new(SyncBuffer))
	if err != nil {
		t.Fatal(err)
	}
	const path = "/v1/targets/t/luns/1?volume=db"
	CallRemote(n, NewAccessToken(t, n, api.RoleAdmin), "DELETE", path+"&token=secret", nil)
	if entries, err := n.Audit(t.Context()); len(entries) != 2 || entries[1].Path != path {
		t.Errorf("got %+v, %v; want createToken, then %s", entries, err, path)
	}
}

func TestAuditOmitsCredentialsOfARefusedDrill(t *testing.T) {
	t.Parallel()
	n, err := TryNode(t, NodeConfig(t), new(SyncBuffer))
	if err != nil {
		t.Fatal(err)
	}
	token := NewAccessToken(t, n, api.RoleOperator)
	for _, url := range []string{"s3://id:hid/den@bucket", "s3://bucket?secret_key=hidden"} {
		CallRemote(n, token, "POST", "/v1/targets/t/luns", api.MapLUN{Volume: "v@s", From: url})
		entries, err := n.Audit(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		if last := entries[len(entries)-1]; last.Outcome != "forbidden" || last.Request != `{"volume":"v@s"}` {
			t.Errorf("got %+v, want a refusal without the URL", last)
		}
	}
}

// Long failing requests neither remove an entry nor take much space.
func TestAuditEntriesAreBounded(t *testing.T) {
	testtier.SlowUnderRace(t)
	t.Parallel()
	n := StartNode(t, NodeConfig(t))
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
	token := NewAccessToken(t, n, api.RoleOperator)
	if w := CallRemote(n, token, "DELETE", "/v1/volumes/%76", api.DeleteVolume{Purge: true}); w.Code != 200 {
		t.Fatal(w.Body)
	}
	const long = 80
	for range long {
		CallRemote(n, token, "POST", "/v1/volumes/"+strings.Repeat("n", 10000)+"/rollback", api.RollbackVolume{Snapshot: strings.Repeat("<", 10000)})
	}
	if info, err := os.Stat(filepath.Join(n.Parts.Cfg.DataDir, "audit.log")); err != nil || info.Size() > long*2<<10 {
		t.Errorf("the entries are not bounded: %+v, %v", info, err)
	}
	CallRemote(n, token, "DELETE", "/v1/volumes/v?idempotent=true", nil)
	entries, err := n.Audit(t.Context())
	purge := slices.IndexFunc(entries, func(e api.AuditEntry) bool {
		return e.Path == "/v1/volumes/v" && e.Request == `{"purge":true}` && !e.AlreadyAbsent
	})
	if purge < 0 || !entries[len(entries)-1].AlreadyAbsent {
		t.Errorf("the purge is missing, or looks like its repetition: %v", err)
	}
}

func TestVolumeDataIsAudited(t *testing.T) {
	t.Parallel()
	n := StartNode(t, NodeConfig(t))
	CreateVolume(t, n, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
	token := NewAccessToken(t, n, api.RoleAdmin)
	for request, status := range map[string]int{
		"GET /v1/volumes/v/image": 200, "HEAD /v1/volumes/v/image": 200, "GET /v1/volumes/v/chunk?offset=0": 200, "PUT /v1/volumes/v/chunk": 400,
	} {
		method, path, _ := strings.Cut(request, " ")
		before, _ := n.Audit(t.Context())
		w := CallRemote(n, token, method, path, nil)
		added := 1 + strings.Count(path, "/image") // a transfer also records its start
		if after, err := n.Audit(t.Context()); w.Code != status || len(after) != len(before)+added || after[len(before)].Path != path {
			t.Errorf("%s: status %d, new entries %+v, %v", request, w.Code, after[len(before):], err)
		}
	}
}
