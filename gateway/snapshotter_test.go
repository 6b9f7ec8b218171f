package gateway

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

var snapshotterRequest = api.CreateAccessToken{Name: "db1", Role: api.RoleSnapshotter, Scope: api.Scope{Prefix: "db"}}

// The requests go to a node that owns only some of the volumes.
func TestSnapshotterChangesOnlyFrozenSnapshots(t *testing.T) {
	onEachPlatform(t, func(p *platform) {
		ctx, n := p.Context(), p.nodes[len(p.nodes)-1]
		token, err := p.first.CreateAccessToken(ctx, snapshotterRequest)
		p.ok(err)
		volumes := []string{"db", "db-log"}
		for _, name := range append(volumes, "other") {
			p.create(name)
			p.ok(errorOf(p.first.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "frozen-0"})))
		}
		manual, err := p.first.CreateSnapshot(ctx, "db", api.CreateSnapshot{Name: "manual"})
		p.ok(err)
		p.ok(n.Refresh(ctx))
		c := p.remote(token.Secret, n)

		p.ok(errorOf(c.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Volumes: volumes, Name: "frozen-1"})))
		for _, name := range volumes {
			p.ok(errorOf(c.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "frozen-2"})))
			p.ok(c.DeleteSnapshot(ctx, name, "frozen-0"))
		}
		for _, r := range []api.CreateGroupSnapshot{
			{Volumes: volumes, Name: "auto-1"},
			{Volumes: volumes, Name: "frozen-3", Retain: true},
			{Volumes: volumes, Name: "frozen-3", Labels: api.Labels{"k": "v"}},
			{Volumes: []string{"other", "db"}, Name: "frozen-3"},
		} {
			p.fails(api.ReasonOutOfScope, errorOf(c.CreateGroupSnapshot(ctx, r)))
			single := api.CreateSnapshot{Name: r.Name, Retain: r.Retain}
			if r.Labels != nil {
				single.Labels = &r.Labels
			}
			p.fails(api.ReasonOutOfScope, errorOf(c.CreateSnapshot(ctx, r.Volumes[0], single)))
		}
		p.fails(api.ReasonOutOfScope, c.DeleteSnapshot(ctx, "db", manual.Name))
		p.fails(api.ReasonOutOfScope, c.DeleteSnapshot(ctx, "db", manual.UUID))
		p.fails(api.ReasonOutOfScope, c.DeleteSnapshot(ctx, "other", "frozen-0"))

		for _, r := range api.Routes() {
			changesOrDownloads := r.Method != "GET" || r.ID == "exportImage"
			if !changesOrDownloads || slices.Contains([]string{"createSnapshot", "createGroupSnapshot", "deleteSnapshot"}, r.ID) {
				continue
			}
			if w := callRemote(n, token.Secret, r.Method, strings.ReplaceAll(r.Path, "{name}", "db"), nil); w.Code != 403 {
				p.Errorf("%s: %d %s", r.ID, w.Code, w.Body)
			}
		}
		left, err := c.Snapshots(ctx, "db")
		if err != nil || len(left) != 3 || left[0].UUID != manual.UUID {
			p.Errorf("the snapshots are %+v: %v", left, err)
		}
	})
}

func TestSnapshotterNeedsAScopeAndLevel6(t *testing.T) {
	t.Parallel()
	p := newPlatform(t, startNode(t, testConfig(t)))
	p.fails("invalid", errorOf(p.first.CreateAccessToken(t.Context(), api.CreateAccessToken{Name: "all", Role: api.RoleSnapshotter})))
	p.ok(catalog.SetLevel(p.nodes[0].catalog, 5))
	p.fails(api.ReasonUpgradeIncomplete, errorOf(p.first.CreateAccessToken(t.Context(), snapshotterRequest)))
}
