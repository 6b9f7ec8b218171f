package gateway

import (
	"crypto/sha256"
	"encoding/json"
	"encoding/pem"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/internal/testtier"
)

func (p *platform) scopedToken(scope api.Scope) string {
	p.Helper()
	token, err := p.first.CreateAccessToken(p.Context(), api.CreateAccessToken{Name: scope.Prefix + "driver", Role: api.RoleOperator, Scope: scope})
	p.ok(err)
	return token.Secret
}

// remote returns a client that presents a token to the given nodes over TLS.
func (p *platform) remote(token string, nodes ...*Node) *api.Client {
	var addresses []string
	o := api.ClientOptions{Token: token}
	for _, n := range nodes {
		s := newTLSServer(p.T, n.servers.remoteHandler())
		p.Cleanup(s.Close)
		addresses, o.CAPEM = append(addresses, s.URL), o.CAPEM+string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: s.Certificate().Raw}))
	}
	c, err := api.NewFailoverClient(addresses, o)
	p.ok(err)
	p.Cleanup(c.Close)
	return c
}

// Every route is called with every way of naming what lies outside the scope, and with the token's
// own volumes, which are linked to foreign ones. A route that is added later is covered too.
func TestScopedTokenOnEveryRoute(t *testing.T) {
	testtier.SlowUnderRace(t)
	onEachPlatformIfLong(t, func(p *platform) {
		ctx, n := p.Context(), p.nodes[len(p.nodes)-1]
		const target, host = "iqn.2026-11.com.example:foreign", "iqn.2026-11.com.example:foreign-host"
		foreign, own, trashed, lookalike := p.create("foreign"), p.create("a.own"), p.create("foreign-old"), p.create("a")
		for _, v := range []api.Volume{foreign, own, trashed, lookalike} {
			p.ok(errorOf(p.first.CreateSnapshot(ctx, v.Name, api.CreateSnapshot{Name: "s", Labels: &api.Labels{"of": v.Name}})))
		}
		p.ok(errorOf(p.first.CloneVolume(ctx, foreign.Name, api.CloneVolume{Snapshot: "s", Name: "a.child", Target: target})))
		p.ok(errorOf(p.first.CloneVolume(ctx, own.Name, api.CloneVolume{Snapshot: "s", Name: "foreign-child"})))
		p.ok(errorOf(p.first.MapLUN(ctx, target, api.MapLUN{Volume: "a.own@s"})))
		p.ok(errorOf(p.first.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "foreign", Volumes: []string{"foreign"}, EverySeconds: 86400 * 366, Keep: 1}})))
		attached := p.attach(foreign.Name, host)
		p.attach(own.Name, host)
		p.ok(p.first.DeleteVolume(ctx, trashed.Name, purgeAfter(week)))
		p.ok(p.first.DeleteVolume(ctx, lookalike.Name, purgeAfter(week))) // it is now named a.deleted-ID
		token := p.scopedToken(api.Scope{Prefix: "a.", QuotaBytes: 1 << 30})
		secrets := []string{"foreign", foreign.UUID, foreign.NAA, trashed.UUID, lookalike.UUID, "a.deleted", attached.Target, attached.CHAP.Secret}

		// outside describes everything that the token must not change.
		outside := func() (all []any) {
			p.ok(n.Refresh(ctx))
			s := n.catalog.State().Clone()
			for _, v := range s.Volumes {
				if !strings.HasPrefix(v.GivenName(), "a.") {
					snapshots, err := p.last.Snapshots(ctx, v.ID.String())
					p.ok(err)
					snapshots = slices.DeleteFunc(snapshots, func(s api.Snapshot) bool { return s.Schedule != "" })
					all = append(all, v, s.Labels[v.ID], len(snapshots))
					for _, x := range snapshots {
						all = append(all, x.UUID, x.Labels, x.Retain)
					}
				}
			}
			return append(all, s.Tokens, s.Schedules, s.Level, slices.DeleteFunc(s.Targets, func(t catalog.Target) bool { return t.Scope == "a." }))
		}
		before := outside()
		parameters := regexp.MustCompile(`\{\w+\}`)
		call := func(r api.Route, name, query string, body any) (int, string) {
			path := strings.NewReplacer("{name}", name, "{snapshot}", "s", "{target}", target, "{host}", host, "{initiator}", host, "{lun}", "0").Replace(r.Path)
			w := callRemote(n, token, r.Method, parameters.ReplaceAllString(path, "foreign")+query, body)
			reply := w.Body.String()
			if strings.Contains(path, host) { // the caller has named it
				reply = strings.ReplaceAll(reply, host, "")
			}
			for _, secret := range secrets {
				echoed := w.Code >= 400 && !strings.HasPrefix(name, "a.own") && name != "a.child" && strings.Contains(name, secret)
				if strings.Contains(reply, secret) && !echoed && r.ID != "getOpenAPI" {
					p.Errorf("%s of %s%s reveals %q: %.600s", r.ID, name, query, secret, reply)
				}
			}
			if w.Code == 401 || w.Code == 500 {
				p.Errorf("%s of %s: %d %s", r.ID, name, w.Code, reply)
			}
			return w.Code, reply
		}
		bodies := func(id, name string) any {
			return map[string]any{
				"createVolume": api.CreateVolume{Name: name, SizeBytes: 1 << 20}, "changeVolume": api.ChangeVolume{SizeBytes: new(int64(2 << 20))},
				"deleteVolume": api.DeleteVolume{Purge: true}, "changeLabels": api.ChangeLabels{Set: api.Labels{"k": "v"}},
				"renameVolume": api.RenameVolume{Name: "a.stolen"}, "undeleteVolume": api.UndeleteVolume{As: "a.stolen"},
				"cloneVolume": api.CloneVolume{Name: "a.stolen"}, "rollbackVolume": api.RollbackVolume{Snapshot: "s"},
				"createSnapshot": api.CreateSnapshot{Name: "new"}, "changeSnapshot": api.ChangeSnapshot{Retain: new(true)},
				"createGroupSnapshot": api.CreateGroupSnapshot{Volumes: []string{"a.child", name}, Name: "group"},
				"waitVolume":          api.WaitVolume{Level: "local"}, "mapLUN": api.MapLUN{Volume: name},
			}[id]
		}
		var doc struct {
			Paths map[string]map[string]struct {
				Scoped bool `json:"x-scoped"`
			}
		}
		p.ok(json.Unmarshal(callRemote(n, token, "GET", "/v1/openapi.json", nil).Body.Bytes(), &doc))
		routes := append(api.Routes(), api.Route{Method: "GET", Path: "/metrics"}, api.Route{Method: "GET", Path: "/v1/later"})
		absent := uuid.NewString()
		for _, r := range routes {
			open := doc.Paths[r.Path][strings.ToLower(r.Method)].Scoped
			if !open {
				for _, name := range []string{own.Name, foreign.Name} {
					if code, _ := call(r, name, "", bodies(r.ID, name)); code != 403 {
						p.Errorf("%s %s is not open to scoped tokens, but answers %d", r.Method, r.Path, code)
					}
				}
				continue
			}
			aimed := strings.Contains(r.Path, "{name}") || r.Method != "GET" || r.ID == "listAttachments" || r.ID == "listAllSnapshots"
			ask := func(name string) (int, string) {
				query := ""
				if !strings.Contains(r.Path, "{name}") && r.Method == "GET" && aimed {
					query = "?volume=" + name
				}
				return call(r, name, query, bodies(r.ID, name))
			}
			for _, name := range []string{
				foreign.Name, foreign.UUID, "urn:uuid:" + foreign.UUID, strings.ReplaceAll(foreign.UUID, "-", ""), "foreign@s", foreign.UUID + "@s",
				trashed.Name, trashed.UUID, lookalike.Name, lookalike.UUID, "a.deleted-" + lookalike.UUID[:8],
			} {
				if r.ID == "createVolume" && strings.HasPrefix(name, "a.") {
					continue // a name of its own, though taken
				}
				if code, _ := ask(name); aimed && code != 403 && code != 404 {
					p.Errorf("%s of %s: %d", r.ID, name, code)
				}
			}
			_, exists := ask(foreign.UUID)
			if _, missing := ask(absent); aimed && strings.ReplaceAll(exists, foreign.UUID, absent) != missing {
				p.Errorf("%s tells a foreign UUID from an unknown one:\n%s%s", r.ID, exists, missing)
			}
		}
		if state := n.catalog.State(); state.Volume("a.stolen") != nil {
			p.Error("a foreign volume was brought into the scope")
		}
		for _, method := range []string{"GET", "PUT", "DELETE", "PATCH", "POST"} {
			for _, r := range routes {
				for _, name := range []string{own.Name, own.UUID + "@s", "a.child"} {
					if r.Method == method && r.ID != "renameVolume" && (!strings.Contains(name, "@") || strings.Contains(r.Path, "/attachments/")) {
						call(r, name, map[bool]string{true: "?deleted=include"}[r.ID == "listVolumes"], bodies(r.ID, name))
					}
				}
			}
		}
		if after := outside(); !reflect.DeepEqual(before, after) {
			p.Errorf("outside the scope, before:\n%+v\nafter:\n%+v", before, after)
		}
	})
}

func TestScopedDriver(t *testing.T) {
	testtier.SlowUnderRace(t)
	onEachPlatform(t, func(p *platform) {
		const mib = 1 << 20
		ctx, again := p.Context(), api.Idempotent(p.Context())
		c := p.remote(p.scopedToken(api.Scope{Prefix: "k-", QuotaBytes: 4 * mib}), p.nodes[len(p.nodes)-1])
		available := func(want int64) {
			p.Helper()
			if got, err := c.Capacity(ctx); err != nil || *got.AvailableBytes != want || got.QuotaBytes != 4*mib || got.JournalBytes != 0 {
				p.Fatalf("%+v, %v; want %d available", got, err, want)
			}
		}
		p.create("other")
		request := api.CreateVolume{Name: "k-v", SizeBytes: mib, Limits: api.Limits{MaxIOPS: 5000}}
		v, err := c.CreateVolume(again, request)
		if want := (api.Limits{MaxIOPS: 5000, BurstSeconds: 1}); err != nil || v.Limits != want {
			p.Fatalf("%+v, %v", v.Limits, err)
		}
		a, err := c.AttachVolume(again, v.Name, hostA, api.AttachVolume{Exclusive: true})
		p.ok(err)
		p.ok(p.open(loginOptions(a, a.Portals[0].Address), a.LUN).Write(ctx, 0, filled(1), false))
		if other := p.attach("other", hostA); other.Target == a.Target || other.CHAP.Secret == a.CHAP.Secret {
			p.Error("a scope shares its target or secret")
		}
		wantCode(p.T, errorOf(p.first.MapLUN(ctx, a.Target, api.MapLUN{Volume: "other"})), api.CodeConflict, "only takes")
		p.fails(api.ReasonVolumeAttached, errorOf(p.first.RenameVolume(ctx, v.Name, api.RenameVolume{Name: "out"})))
		for _, err := range []error{
			errorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "k-w", SizeBytes: mib, Target: iqn})),
			errorOf(c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "k-w", Target: iqn})),
			errorOf(c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "out"})),
			errorOf(c.RenameVolume(ctx, v.Name, api.RenameVolume{Name: "out"})),
			errorOf(c.ChangeVolume(ctx, v.Name, api.ChangeVolume{Cache: new(api.CachePinned)})),
			c.DeleteVolume(ctx, v.Name, api.DeleteVolume{Lost: true}),
		} {
			p.fails(api.ReasonOutOfScope, err)
		}

		p.ok(errorOf(c.CreateSnapshot(again, v.Name, api.CreateSnapshot{Name: "s"})))
		p.ok(errorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Name: "k-live"})))
		p.ok(errorOf(c.ChangeVolume(ctx, v.Name, api.ChangeVolume{SizeBytes: new(int64(2 * mib))})))
		available(mib)
		p.fails(api.ReasonQuotaExceeded, errorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Name: "k-w"})))
		p.fails("invalid", errorOf(c.CreateVolume(again, api.CreateVolume{Name: "k-w", SizeBytes: mib, Ack: "never"})))
		p.fails("invalid", errorOf(c.CreateVolume(again, api.CreateVolume{Name: "k-w", SizeBytes: -1 << 63})))
		p.ok(errorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Snapshot: "s", Name: "k-snap"})))
		available(0)
		p.ok(errorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Name: "k-live"}))) // a retry needs no room
		p.fails(api.ReasonQuotaExceeded, errorOf(c.ChangeVolume(ctx, v.Name, api.ChangeVolume{SizeBytes: new(int64(3 * mib))})))
		p.ok(c.DeleteVolume(again, "k-live", purgeAfter(week)))
		p.ok(errorOf(c.CreateVolume(again, api.CreateVolume{Name: "k-w", SizeBytes: mib})))
		p.fails(api.ReasonQuotaExceeded, errorOf(c.UndeleteVolume(ctx, "k-live", api.UndeleteVolume{})))
		p.ok(c.DeleteVolume(again, "k-w", api.DeleteVolume{Purge: true}))
		p.fails(api.ReasonOutOfScope, errorOf(c.UndeleteVolume(ctx, "k-live", api.UndeleteVolume{As: "out"})))
		p.ok(errorOf(c.UndeleteVolume(ctx, "k-live", api.UndeleteVolume{})))
		p.holds("k-live", 1)
		if done, err := c.DetachVolume(again, v.Name, hostA); err != nil || len(done.Removed) != 1 {
			p.Errorf("%+v, %v", done, err)
		}
	})
}

func TestRestrictedTokens(t *testing.T) {
	t.Parallel()
	p := newPlatform(t, startNode(t, testConfig(t)))
	n := p.nodes[0]
	create := func(r api.CreateAccessToken) (api.AccessToken, error) {
		r.Name = uuid.NewString()
		return p.first.CreateAccessToken(t.Context(), r)
	}
	for _, r := range []api.CreateAccessToken{
		{Role: api.RoleAdmin, Scope: api.Scope{Prefix: "k"}}, {Role: api.RoleViewer, Scope: api.Scope{QuotaBytes: 1}},
		{Role: api.RoleViewer, Scope: api.Scope{Prefix: "k*"}}, {Role: api.RoleViewer, Scope: api.Scope{Prefix: strings.Repeat("k", 33)}},
		{Role: api.RoleViewer, Scope: api.Scope{Prefix: "k", QuotaBytes: -1}}, {Role: api.RoleViewer, ValidSeconds: new(0.0)},
	} {
		p.fails("invalid", errorOf(create(r)))
	}
	restricted := []api.CreateAccessToken{{Role: api.RoleViewer, Scope: api.Scope{Prefix: "k"}}, {Role: api.RoleAdmin, ValidSeconds: new(3600.0)}}
	var secrets []string
	for i, r := range restricted {
		token, err := create(r)
		p.ok(err)
		if who, ok := n.servers.principal(token.Secret); !ok || who.Scope != r.Scope {
			t.Errorf("%+v, %v", who, ok)
		}
		// Older versions know neither field, and compare the stored hash with a plain SHA-256.
		if hash := n.catalog.State().Tokens[i].Hash; len(hash) == 2*sha256.Size {
			t.Errorf("an older node would accept the token with the hash %s", hash)
		}
		secrets = append(secrets, token.Secret)
	}
	if w := callRemote(n, secrets[0], "POST", "/v1/volumes", api.CreateVolume{Name: "k", SizeBytes: 1 << 20}); w.Code != 403 {
		t.Errorf("a scoped viewer creates a volume: %d", w.Code)
	}
	p.ok(errorOf(n.catalog.Update(func(s *catalog.State) error { s.Tokens[1].Expires = time.Now(); return nil })))
	if w := callRemote(n, secrets[1], "GET", "/v1/whoami", nil); w.Code != 401 {
		t.Errorf("an expired token: %d", w.Code)
	}
	p.ok(catalog.SetLevel(n.catalog, 3))
	for _, r := range restricted {
		p.fails(api.ReasonUpgradeIncomplete, errorOf(create(r)))
	}
}

func TestFailoverClientOutlivesANode(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		nodes, _ := startCluster(t, 3)
		p := newPlatform(t, nodes...)
		c, err := api.NewFailoverClient([]string{"unix:" + nodes[0].cfg.API.Socket, "unix:" + nodes[1].cfg.API.Socket}, api.ClientOptions{})
		p.ok(err)
		defer c.Close()
		ctx := api.Idempotent(t.Context())
		v, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		p.ok(err)
		until(t, "all replicas are in sync", func() bool {
			v, _ = c.Volume(ctx, "v")
			return len(v.Replicas) == 3 && !slices.ContainsFunc(v.Replicas, func(r api.Replica) bool { return !r.InSync })
		})
		stopNode(t, nodes[0])
		var a api.Attachment
		until(t, "the attach succeeds", func() bool {
			if a, err = c.AttachVolume(ctx, "v", hostA, api.AttachVolume{Exclusive: true}); err != nil && api.CodeOf(err) != api.CodeUnavailable {
				t.Fatal(err)
			}
			return err == nil
		})
		p.ok(p.open(loginOptions(a, nodes[1].front.Addresses()[0]), a.LUN).Write(ctx, 0, filled(1), false))
	})
}

func TestScopedTokenSetsHistoryAndPins(t *testing.T) {
	onEachPlatformIfLong(t, func(p *platform) {
		ctx := p.Context()
		plain := p.remote(p.scopedToken(api.Scope{Prefix: "k"}), p.nodes...)
		pinning := p.remote(p.scopedToken(api.Scope{Prefix: "k-", AllowPinning: true}), p.nodes...)
		request := api.CreateVolume{Name: "k-v", SizeBytes: 1 << 20, HistorySeconds: 3600, Cache: api.CachePinned}
		p.fails(api.ReasonOutOfScope, errorOf(plain.CreateVolume(ctx, request)))
		v, err := pinning.CreateVolume(ctx, request)
		if err != nil || v.Cache.Mode != api.CachePinned || v.History.Seconds != 3600 {
			p.Fatalf("%+v, %v", v, err)
		}
		p.fails(api.ReasonOutOfScope, errorOf(plain.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "k-w", Cache: api.CachePinned})))
		p.ok(errorOf(plain.ChangeVolume(ctx, v.Name, api.ChangeVolume{HistorySeconds: new(7200.0)})))
		p.ok(errorOf(p.first.ProtectVolume(ctx, v.Name)))
		p.fails(api.ReasonVolumeProtected, errorOf(plain.ChangeVolume(ctx, v.Name, api.ChangeVolume{HistorySeconds: new(0.0)})))
	})
}
