package gateway

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin"
	"github.com/isergate/isergate/gateway/internal/snapshot"
	"github.com/isergate/isergate/objectstore"
)

// ownerSpy notes whether a request is sent to a volume's owner.
type ownerSpy struct {
	api.Router
	asked bool
}

func (s *ownerSpy) Owner(string) (api.Service, func(), error) {
	s.asked = true
	return nil, nil, errSimDown
}

// serveRoute sends a request about a volume and its snapshot "s".
func serveRoute(n *Node, router api.Router, r api.Route, volume, body string) *httptest.ResponseRecorder {
	path, reply := strings.NewReplacer("{name}", volume, "{snapshot}", "s").Replace(r.Path), httptest.NewRecorder()
	if r.ID == "getImportDigests" {
		path += "?offset=0"
	}
	api.Handler(api.Options{Service: n, Router: router, Logger: n.log}).ServeHTTP(reply, httptest.NewRequest(r.Method, path, strings.NewReader(body)))
	return reply
}

func ownerRoutes(n *Node) []api.Route {
	return slices.DeleteFunc(api.Routes(), func(r api.Route) bool {
		spy := &ownerSpy{Router: admin.Router(n.service)}
		if strings.Contains(r.Path, "{name}") {
			serveRoute(n, spy, r, "absent", "")
		}
		return !spy.asked
	})
}

// ownerAndOther returns the owner of a volume, and another node.
func (s *worldSite) ownerAndOther(volume string) (owner, other *simNode) {
	v, err := s.client().Volume(s.w.t.Context(), volume)
	noError(s.w.t, err)
	i := slices.IndexFunc(s.nodes, func(n *simNode) bool { return n.gateway().fleet.Self.String() == v.Owner })
	return s.nodes[i], s.nodes[(i+1)%len(s.nodes)]
}

// rejoin starts the nodes that are down, and lets their replicas catch up.
func (s *worldSite) rejoin() {
	noError(s.w.t, s.start())
	time.Sleep(10 * time.Second)
}

func TestCommandsFollowAFailover(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, first, second := w.t, w.t.Context(), w.newBucket("first"), w.newBucket("second")
		oldKey, newKey := strings.Repeat("1", 64), strings.Repeat("2", 64)
		site := w.newSite("a", siteOptions{bucket: first, nodes: 3, keys: []string{oldKey}})
		c := site.client()
		v, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Encrypt: true})
		noError(t, err)
		noError(t, errorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))

		// interrupt crashes the owner of v when the command makes it use a bucket.
		interrupt := func(b *simBucket, due func(*Node) bool, command func(*api.Client) error) {
			t.Helper()
			owner, other := site.ownerAndOther("v")
			site.link(b).intercept(func(_ objectstore.Op, key string) error {
				if strings.Contains(key, v.UUID) && due(other.gateway()) {
					owner.crash()
				}
				return nil
			})
			if err := command(other.client); err != nil || owner.running() {
				t.Fatalf("error %v; the owner still runs: %t", err, owner.running())
			}
			site.link(b).heal()
			site.rejoin()
		}
		site.setKeys(newKey, oldKey)
		interrupt(first, func(n *Node) bool { return len(n.keys.IDs()) == 2 }, func(c *api.Client) error {
			keys, err := c.RotateKeys(ctx)
			if i := slices.IndexFunc(keys.Nodes, func(n api.NodeKeys) bool { return n.Error == "" }); err == nil && keys.Volumes[0].MasterKey != keys.Nodes[i].Keys[0] {
				t.Errorf("after the rotation: %+v", keys)
			}
			return err
		})
		second.rollBack(first.backup())
		interrupt(second, func(*Node) bool { return true }, func(c *api.Client) error {
			done, err := c.RepointBucket(ctx, api.RepointBucket{From: first.url, To: second.url})
			if !slices.Equal(done.Volumes, []string{"v"}) {
				t.Errorf("switched %v", done.Volumes)
			}
			return err
		})
		noError(t, errorOf(c.PublishSite(ctx, api.PublishSite{})))
		interrupt(second, func(n *Node) bool { return n.catalog.State().Standby.Role == catalog.HandingOver }, func(c *api.Client) error {
			return errorOf(c.HandOverSite(ctx, api.HandOverSite{}))
		})
		if promoted, err := c.PromoteSite(ctx, api.PromoteSite{}); err != nil || !promoted.Lossless {
			t.Fatalf("promotion after the handover: %+v, %v", promoted, err)
		}

		// Each route gets a clone of its own, so that three failovers cover them all.
		bodies := map[string]string{
			"changeVolume": `{"size_bytes": 2097152}`, "renameVolume": `{"name": "renamed"}`, "waitVolume": `{"level": "object"}`,
			"createSnapshot": `{"name": "new"}`, "changeSnapshot": `{"retain": true}`, "cloneVolume": `{"name": "clone", "snapshot": "s"}`,
			"rollbackVolume": `{"snapshot": "s"}`, "revertVolume": `{"snapshot": "s"}`, "collectVolume": `{"wait": true}`,
		}
		// Only the new owner can give these: no host has a reservation, and no import is running.
		refusals := map[string]string{"clearReservations": "nothing to clear", "getImportDigests": "was cancelled"}
		routes := ownerRoutes(site.nodes[0].gateway())
		if len(routes) < 24 {
			t.Fatalf("found only %d routes", len(routes))
		}
		noError(t, errorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		for _, r := range routes {
			noError(t, errorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: strings.ToLower(r.ID), Snapshot: "s"})))
			noError(t, errorOf(c.CreateSnapshot(ctx, strings.ToLower(r.ID), api.CreateSnapshot{Name: "s"})))
		}
		for len(routes) > 0 {
			site.rejoin()
			victim, other := site.ownerAndOther(strings.ToLower(routes[0].ID))
			var affected []api.Route
			routes = slices.DeleteFunc(routes, func(r api.Route) bool {
				owner, _ := site.ownerAndOther(strings.ToLower(r.ID))
				if owner == victim {
					affected = append(affected, r)
				}
				return owner == victim
			})
			victim.crash()
			var requests sync.WaitGroup
			for _, r := range affected {
				requests.Go(func() {
					n := other.gateway()
					reply := serveRoute(n, admin.Router(n.service), r, strings.ToLower(r.ID), bodies[r.ID])
					refusal, refused := refusals[r.ID]
					if refused != (reply.Code != http.StatusOK) || !strings.Contains(reply.Body.String(), refusal) {
						t.Errorf("%s: %s", r.ID, reply.Body)
					}
				})
			}
			requests.Wait()
		}
	})
}

func TestWaitsAndGroupsInAFailover(t *testing.T) {
	runWorld(t, 1, func(w *simWorld) {
		t, ctx, b := w.t, w.t.Context(), w.newBucket("first")
		site := w.newSite("a", siteOptions{bucket: b, nodes: 3})
		d := worldDisk(site.nodes[0], api.CreateVolume{})
		wait := func() (time.Duration, error) {
			site.rejoin()
			owner, other := site.ownerAndOther("v")
			time.AfterFunc(5*time.Second, owner.crash)
			began := time.Now()
			_, err := other.client.WaitVolume(ctx, "v", api.WaitVolume{Level: "object", TimeoutSeconds: 20})
			return time.Since(began), err
		}
		site.link(b).cut("")
		d.mustFill('a')
		if took, err := wait(); api.CodeOf(err) != api.CodeTimeout || took < 20*time.Second || took > 22*time.Second {
			t.Errorf("without a bucket, after %s: %v", took, err)
		}
		site.rejoin()
		noError(t, errorOf(site.client().ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("local")})))
		if _, err := wait(); api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), "may have lost") {
			t.Errorf("with ack local: %v", err)
		}

		site.link(b).heal()
		site.rejoin()
		noError(t, errorOf(site.client().CreateVolume(ctx, api.CreateVolume{Name: "w", SizeBytes: 1 << 20})))
		owner, other := site.ownerAndOther("w")
		owner.crash()
		taken, err := other.client.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Name: "g", Volumes: []string{"v", "w"}})
		if err != nil || taken[0].Created.Sub(taken[1].Created).Abs() >= snapshot.HoldLimit {
			t.Errorf("group snapshot: %+v, %v", taken, err)
		}
	})
}
