package cluster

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
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/objectstore"
)

// ownerSpy notes whether a request is sent to a volume's owner.
type ownerSpy struct {
	api.Router
	asked bool
}

func (s *ownerSpy) Owner(string) (api.Service, func(), error) {
	s.asked = true
	return nil, nil, ErrSimDown
}

// serveRoute sends a request about a volume and its snapshot "s".
func serveRoute(n *Node, router api.Router, r api.Route, volume, body string) *httptest.ResponseRecorder {
	path, reply := strings.NewReplacer("{name}", volume, "{snapshot}", "s").Replace(r.Path), httptest.NewRecorder()
	if r.ID == "getImportDigests" {
		path += "?offset=0"
	}
	api.Handler(api.Options{Service: n, Router: router, Logger: n.Parts.Log}).ServeHTTP(reply, httptest.NewRequest(r.Method, path, strings.NewReader(body)))
	return reply
}

func ownerRoutes(n *Node) []api.Route {
	return slices.DeleteFunc(api.Routes(), func(r api.Route) bool {
		spy := &ownerSpy{Router: admin.Router(n.Parts.Service)}
		if strings.Contains(r.Path, "{name}") {
			serveRoute(n, spy, r, "absent", "")
		}
		return !spy.asked
	})
}

func TestCommandsFollowAFailover(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, first, second := w.T, w.T.Context(), w.NewBucket("first"), w.NewBucket("second")
		oldKey, newKey := strings.Repeat("1", 64), strings.Repeat("2", 64)
		site := w.NewSite("a", SiteOptions{Bucket: first, Nodes: 3, Keys: []string{oldKey}})
		c := site.Client()
		v, err := c.CreateVolume(ctx, api.CreateVolume{Name: "v", SizeBytes: 1 << 20, Encrypt: true})
		NoError(t, err)
		NoError(t, ErrorOf(c.WaitVolume(ctx, "v", api.WaitVolume{Level: "object"})))

		// interrupt crashes the owner of v when the command makes it use a bucket.
		interrupt := func(b *SimBucket, due func(*Node) bool, command func(*api.Client) error) {
			t.Helper()
			owner, other := site.OwnerAndOther("v")
			site.Link(b).Intercept(func(_ objectstore.Op, key string) error {
				if strings.Contains(key, v.UUID) && due(other.Gateway()) {
					owner.Crash()
				}
				return nil
			})
			if err := command(other.Client); err != nil || owner.Running() {
				t.Fatalf("error %v; the owner still runs: %t", err, owner.Running())
			}
			site.Link(b).Heal()
			site.Rejoin()
		}
		site.SetKeys(newKey, oldKey)
		interrupt(first, func(n *Node) bool { return len(n.Parts.Keys.IDs()) == 2 }, func(c *api.Client) error {
			keys, err := c.RotateKeys(ctx)
			if i := slices.IndexFunc(keys.Nodes, func(n api.NodeKeys) bool { return n.Error == "" }); err == nil && keys.Volumes[0].MasterKey != keys.Nodes[i].Keys[0] {
				t.Errorf("after the rotation: %+v", keys)
			}
			return err
		})
		second.RollBack(first.Backup())
		interrupt(second, func(*Node) bool { return true }, func(c *api.Client) error {
			done, err := c.RepointBucket(ctx, api.RepointBucket{From: first.URL, To: second.URL})
			if !slices.Equal(done.Volumes, []string{"v"}) {
				t.Errorf("switched %v", done.Volumes)
			}
			return err
		})
		NoError(t, ErrorOf(c.PublishSite(ctx, api.PublishSite{})))
		interrupt(second, func(n *Node) bool { return n.Parts.Catalog.State().Standby.Role == catalog.HandingOver }, func(c *api.Client) error {
			return ErrorOf(c.HandOverSite(ctx, api.HandOverSite{}))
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
		routes := ownerRoutes(site.Nodes[0].Gateway())
		if len(routes) < 24 {
			t.Fatalf("found only %d routes", len(routes))
		}
		NoError(t, ErrorOf(c.CreateSnapshot(ctx, "v", api.CreateSnapshot{Name: "s"})))
		for _, r := range routes {
			NoError(t, ErrorOf(c.CloneVolume(ctx, "v", api.CloneVolume{Name: strings.ToLower(r.ID), Snapshot: "s"})))
			NoError(t, ErrorOf(c.CreateSnapshot(ctx, strings.ToLower(r.ID), api.CreateSnapshot{Name: "s"})))
		}
		for len(routes) > 0 {
			site.Rejoin()
			victim, other := site.OwnerAndOther(strings.ToLower(routes[0].ID))
			var affected []api.Route
			routes = slices.DeleteFunc(routes, func(r api.Route) bool {
				owner, _ := site.OwnerAndOther(strings.ToLower(r.ID))
				if owner == victim {
					affected = append(affected, r)
				}
				return owner == victim
			})
			victim.Crash()
			var requests sync.WaitGroup
			for _, r := range affected {
				requests.Go(func() {
					n := other.Gateway()
					reply := serveRoute(n, admin.Router(n.Parts.Service), r, strings.ToLower(r.ID), bodies[r.ID])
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
	RunWorld(t, 1, func(w *SimWorld) {
		t, ctx, b := w.T, w.T.Context(), w.NewBucket("first")
		site := w.NewSite("a", SiteOptions{Bucket: b, Nodes: 3})
		d := WorldDisk(site.Nodes[0], api.CreateVolume{})
		wait := func() (time.Duration, error) {
			site.Rejoin()
			owner, other := site.OwnerAndOther("v")
			time.AfterFunc(5*time.Second, owner.Crash)
			began := time.Now()
			_, err := other.Client.WaitVolume(ctx, "v", api.WaitVolume{Level: "object", TimeoutSeconds: 20})
			return time.Since(began), err
		}
		site.Link(b).Cut("")
		d.MustFill('a')
		if took, err := wait(); api.CodeOf(err) != api.CodeTimeout || took < 20*time.Second || took > 22*time.Second {
			t.Errorf("without a bucket, after %s: %v", took, err)
		}
		site.Rejoin()
		NoError(t, ErrorOf(site.Client().ChangeVolume(ctx, "v", api.ChangeVolume{Ack: new("local")})))
		if _, err := wait(); api.CodeOf(err) != api.CodeConflict || !strings.Contains(err.Error(), "may have lost") {
			t.Errorf("with ack local: %v", err)
		}

		site.Link(b).Heal()
		site.Rejoin()
		NoError(t, ErrorOf(site.Client().CreateVolume(ctx, api.CreateVolume{Name: "w", SizeBytes: 1 << 20})))
		owner, other := site.OwnerAndOther("w")
		owner.Crash()
		taken, err := other.Client.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Name: "g", Volumes: []string{"v", "w"}})
		if err != nil || taken[0].Created.Sub(taken[1].Created).Abs() >= snapshot.HoldLimit {
			t.Errorf("group snapshot: %+v, %v", taken, err)
		}
	})
}
