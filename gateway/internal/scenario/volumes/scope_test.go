package volumes

import (
	"crypto/sha256"
	"encoding/json"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
)

// Every route is called with every way of naming what lies outside the scope, and with the token's
// own volumes, which are linked to foreign ones. A route that is added later is covered too.
func TestScopedTokenOnEveryRoute(t *testing.T) {
	testtier.SlowUnderRace(t)
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx, n := p.Context(), p.Nodes[len(p.Nodes)-1]
		const target, host = "iqn.2026-11.com.example:foreign", "iqn.2026-11.com.example:foreign-host"
		foreign, own, trashed, lookalike := p.Create("foreign"), p.Create("a.own"), p.Create("foreign-old"), p.Create("a")
		for _, v := range []api.Volume{foreign, own, trashed, lookalike} {
			p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, v.Name, api.CreateSnapshot{Name: "s", Labels: &api.Labels{"of": v.Name}})))
		}
		p.Ok(ErrorOf(p.First.CloneVolume(ctx, foreign.Name, api.CloneVolume{Snapshot: "s", Name: "a.child", Target: target})))
		p.Ok(ErrorOf(p.First.CloneVolume(ctx, own.Name, api.CloneVolume{Snapshot: "s", Name: "foreign-child"})))
		p.Ok(ErrorOf(p.First.MapLUN(ctx, target, api.MapLUN{Volume: "a.own@s"})))
		p.Ok(ErrorOf(p.First.CreateSchedule(ctx, api.CreateSchedule{ScheduleSpec: api.ScheduleSpec{Name: "foreign", Volumes: []string{"foreign"}, EverySeconds: 86400 * 366, Keep: 1}})))
		attached := p.Attach(foreign.Name, host)
		p.Attach(own.Name, host)
		p.Ok(p.First.DeleteVolume(ctx, trashed.Name, PurgeAfter(week)))
		p.Ok(p.First.DeleteVolume(ctx, lookalike.Name, PurgeAfter(week))) // it is now named a.deleted-ID
		token := p.ScopedToken(api.Scope{Prefix: "a.", QuotaBytes: 1 << 30})
		secrets := []string{"foreign", foreign.UUID, foreign.NAA, trashed.UUID, lookalike.UUID, "a.deleted", attached.Target, attached.CHAP.Secret}

		// outside describes everything that the token must not change.
		outside := func() (all []any) {
			p.Ok(n.Refresh(ctx))
			s := n.Parts.Catalog.State().Clone()
			for _, v := range s.Volumes {
				if !strings.HasPrefix(v.GivenName(), "a.") {
					snapshots, err := p.Last.Snapshots(ctx, v.ID.String())
					p.Ok(err)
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
			w := CallRemote(n, token, r.Method, parameters.ReplaceAllString(path, "foreign")+query, body)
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
		p.Ok(json.Unmarshal(CallRemote(n, token, "GET", "/v1/openapi.json", nil).Body.Bytes(), &doc))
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
		if state := n.Parts.Catalog.State(); state.Volume("a.stolen") != nil {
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
	OnEachPlatform(t, func(p *Platform) {
		const mib = 1 << 20
		ctx, again := p.Context(), api.Idempotent(p.Context())
		c := p.Remote(p.ScopedToken(api.Scope{Prefix: "k-", QuotaBytes: 4 * mib}), p.Nodes[len(p.Nodes)-1])
		available := func(want int64) {
			p.Helper()
			if got, err := c.Capacity(ctx); err != nil || *got.AvailableBytes != want || got.QuotaBytes != 4*mib || got.JournalBytes != 0 {
				p.Fatalf("%+v, %v; want %d available", got, err, want)
			}
		}
		p.Create("other")
		request := api.CreateVolume{Name: "k-v", SizeBytes: mib, Limits: api.Limits{MaxIOPS: 5000}}
		v, err := c.CreateVolume(again, request)
		if want := (api.Limits{MaxIOPS: 5000, BurstSeconds: 1}); err != nil || v.Limits != want {
			p.Fatalf("%+v, %v", v.Limits, err)
		}
		a, err := c.AttachVolume(again, v.Name, HostA, api.AttachVolume{Exclusive: true})
		p.Ok(err)
		p.Ok(p.Open(LoginOptions(a, a.Portals[0].Address), a.LUN).Write(ctx, 0, Filled(1), false))
		if other := p.Attach("other", HostA); other.Target == a.Target || other.CHAP.Secret == a.CHAP.Secret {
			p.Error("a scope shares its target or secret")
		}
		WantCode(p.T, ErrorOf(p.First.MapLUN(ctx, a.Target, api.MapLUN{Volume: "other"})), api.CodeConflict, "only takes")
		p.Fails(api.ReasonVolumeAttached, ErrorOf(p.First.RenameVolume(ctx, v.Name, api.RenameVolume{Name: "out"})))
		for _, err := range []error{
			ErrorOf(c.CreateVolume(ctx, api.CreateVolume{Name: "k-w", SizeBytes: mib, Target: IQN})),
			ErrorOf(c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "k-w", Target: IQN})),
			ErrorOf(c.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "out"})),
			ErrorOf(c.RenameVolume(ctx, v.Name, api.RenameVolume{Name: "out"})),
			ErrorOf(c.ChangeVolume(ctx, v.Name, api.ChangeVolume{Cache: new(api.CachePinned)})),
			c.DeleteVolume(ctx, v.Name, api.DeleteVolume{Lost: true}),
		} {
			p.Fails(api.ReasonOutOfScope, err)
		}

		p.Ok(ErrorOf(c.CreateSnapshot(again, v.Name, api.CreateSnapshot{Name: "s"})))
		p.Ok(ErrorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Name: "k-live"})))
		p.Ok(ErrorOf(c.ChangeVolume(ctx, v.Name, api.ChangeVolume{SizeBytes: new(int64(2 * mib))})))
		available(mib)
		p.Fails(api.ReasonQuotaExceeded, ErrorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Name: "k-w"})))
		p.Fails("invalid", ErrorOf(c.CreateVolume(again, api.CreateVolume{Name: "k-w", SizeBytes: mib, Ack: "never"})))
		p.Fails("invalid", ErrorOf(c.CreateVolume(again, api.CreateVolume{Name: "k-w", SizeBytes: -1 << 63})))
		p.Ok(ErrorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Snapshot: "s", Name: "k-snap"})))
		available(0)
		p.Ok(ErrorOf(c.CloneVolume(again, v.Name, api.CloneVolume{Name: "k-live"}))) // a retry needs no room
		p.Fails(api.ReasonQuotaExceeded, ErrorOf(c.ChangeVolume(ctx, v.Name, api.ChangeVolume{SizeBytes: new(int64(3 * mib))})))
		p.Ok(c.DeleteVolume(again, "k-live", PurgeAfter(week)))
		p.Ok(ErrorOf(c.CreateVolume(again, api.CreateVolume{Name: "k-w", SizeBytes: mib})))
		p.Fails(api.ReasonQuotaExceeded, ErrorOf(c.UndeleteVolume(ctx, "k-live", api.UndeleteVolume{})))
		p.Ok(c.DeleteVolume(again, "k-w", api.DeleteVolume{Purge: true}))
		p.Fails(api.ReasonOutOfScope, ErrorOf(c.UndeleteVolume(ctx, "k-live", api.UndeleteVolume{As: "out"})))
		p.Ok(ErrorOf(c.UndeleteVolume(ctx, "k-live", api.UndeleteVolume{})))
		p.Holds("k-live", 1)
		if done, err := c.DetachVolume(again, v.Name, HostA); err != nil || len(done.Removed) != 1 {
			p.Errorf("%+v, %v", done, err)
		}
	})
}

func TestRestrictedTokens(t *testing.T) {
	t.Parallel()
	p := NewPlatform(t, StartNode(t, NodeConfig(t)))
	n := p.Nodes[0]
	create := func(r api.CreateAccessToken) (api.AccessToken, error) {
		r.Name = uuid.NewString()
		return p.First.CreateAccessToken(t.Context(), r)
	}
	for _, r := range []api.CreateAccessToken{
		{Role: api.RoleAdmin, Scope: api.Scope{Prefix: "k"}}, {Role: api.RoleViewer, Scope: api.Scope{QuotaBytes: 1}},
		{Role: api.RoleViewer, Scope: api.Scope{Prefix: "k*"}}, {Role: api.RoleViewer, Scope: api.Scope{Prefix: strings.Repeat("k", 33)}},
		{Role: api.RoleViewer, Scope: api.Scope{Prefix: "k", QuotaBytes: -1}}, {Role: api.RoleViewer, ValidSeconds: new(0.0)},
	} {
		p.Fails("invalid", ErrorOf(create(r)))
	}
	restricted := []api.CreateAccessToken{{Role: api.RoleViewer, Scope: api.Scope{Prefix: "k"}}, {Role: api.RoleAdmin, ValidSeconds: new(3600.0)}}
	var secrets []string
	for i, r := range restricted {
		token, err := create(r)
		p.Ok(err)
		if who, ok := n.Parts.Principal(token.Secret); !ok || who.Scope != r.Scope {
			t.Errorf("%+v, %v", who, ok)
		}
		// Older versions know neither field, and compare the stored hash with a plain SHA-256.
		if hash := n.Parts.Catalog.State().Tokens[i].Hash; len(hash) == 2*sha256.Size {
			t.Errorf("an older node would accept the token with the hash %s", hash)
		}
		secrets = append(secrets, token.Secret)
	}
	if w := CallRemote(n, secrets[0], "POST", "/v1/volumes", api.CreateVolume{Name: "k", SizeBytes: 1 << 20}); w.Code != 403 {
		t.Errorf("a scoped viewer creates a volume: %d", w.Code)
	}
	p.Ok(ErrorOf(n.Parts.Catalog.Update(func(s *catalog.State) error { s.Tokens[1].Expires = time.Now(); return nil })))
	if w := CallRemote(n, secrets[1], "GET", "/v1/whoami", nil); w.Code != 401 {
		t.Errorf("an expired token: %d", w.Code)
	}
	p.Ok(catalog.SetLevel(n.Parts.Catalog, 3))
	for _, r := range restricted {
		p.Fails(api.ReasonUpgradeIncomplete, ErrorOf(create(r)))
	}
}

func TestFailoverClientOutlivesANode(t *testing.T) {
	InSimulatedTime(t, func(t *testing.T) {
		nodes, _ := StartCluster(t, 3)
		p := NewPlatform(t, nodes...)
		c, err := api.NewFailoverClient([]string{"unix:" + nodes[0].Parts.Cfg.API.Socket, "unix:" + nodes[1].Parts.Cfg.API.Socket}, api.ClientOptions{})
		p.Ok(err)
		defer c.Close()
		ctx := api.Idempotent(t.Context())
		v, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20})
		p.Ok(err)
		Until(t, "all replicas are in sync", func() bool {
			v, _ = c.Volume(ctx, "v")
			return len(v.Replicas) == 3 && !slices.ContainsFunc(v.Replicas, func(r api.Replica) bool { return !r.InSync })
		})
		StopNode(t, nodes[0])
		var a api.Attachment
		Until(t, "the attach succeeds", func() bool {
			if a, err = c.AttachVolume(ctx, "v", HostA, api.AttachVolume{Exclusive: true}); err != nil && api.CodeOf(err) != api.CodeUnavailable {
				t.Fatal(err)
			}
			return err == nil
		})
		p.Ok(p.Open(LoginOptions(a, nodes[1].Parts.Front.Addresses()[0]), a.LUN).Write(ctx, 0, Filled(1), false))
	})
}

func TestScopedTokenSetsHistoryAndPins(t *testing.T) {
	onEachPlatformIfLong(t, func(p *Platform) {
		ctx := p.Context()
		plain := p.Remote(p.ScopedToken(api.Scope{Prefix: "k"}), p.Nodes...)
		pinning := p.Remote(p.ScopedToken(api.Scope{Prefix: "k-", AllowPinning: true}), p.Nodes...)
		request := api.CreateVolume{Name: "k-v", SizeBytes: 1 << 20, HistorySeconds: 3600, Cache: api.CachePinned}
		p.Fails(api.ReasonOutOfScope, ErrorOf(plain.CreateVolume(ctx, request)))
		v, err := pinning.CreateVolume(ctx, request)
		if err != nil || v.Cache.Mode != api.CachePinned || v.History.Seconds != 3600 {
			p.Fatalf("%+v, %v", v, err)
		}
		p.Fails(api.ReasonOutOfScope, ErrorOf(plain.CloneVolume(ctx, v.Name, api.CloneVolume{Name: "k-w", Cache: api.CachePinned})))
		p.Ok(ErrorOf(plain.ChangeVolume(ctx, v.Name, api.ChangeVolume{HistorySeconds: new(7200.0)})))
		p.Ok(ErrorOf(p.First.ProtectVolume(ctx, v.Name)))
		p.Fails(api.ReasonVolumeProtected, ErrorOf(plain.ChangeVolume(ctx, v.Name, api.ChangeVolume{HistorySeconds: new(0.0)})))
	})
}
