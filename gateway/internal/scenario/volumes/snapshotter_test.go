package volumes

import (
	"slices"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

var snapshotterRequest = api.CreateAccessToken{Name: "db1", Role: api.RoleSnapshotter, Scope: api.Scope{Prefix: "db"}}

// The requests go to a node that owns only some of the volumes.
func TestSnapshotterChangesOnlyFrozenSnapshots(t *testing.T) {
	OnEachPlatform(t, func(p *Platform) {
		ctx, n := p.Context(), p.Nodes[len(p.Nodes)-1]
		token, err := p.First.CreateAccessToken(ctx, snapshotterRequest)
		p.Ok(err)
		volumes := []string{"db", "db-log"}
		for _, name := range append(volumes, "other") {
			p.Create(name)
			p.Ok(ErrorOf(p.First.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "frozen-0"})))
		}
		manual, err := p.First.CreateSnapshot(ctx, "db", api.CreateSnapshot{Name: "manual"})
		p.Ok(err)
		p.Ok(n.Refresh(ctx))
		c := p.Remote(token.Secret, n)

		p.Ok(ErrorOf(c.CreateGroupSnapshot(ctx, api.CreateGroupSnapshot{Volumes: volumes, Name: "frozen-1"})))
		for _, name := range volumes {
			p.Ok(ErrorOf(c.CreateSnapshot(ctx, name, api.CreateSnapshot{Name: "frozen-2"})))
			p.Ok(c.DeleteSnapshot(ctx, name, "frozen-0"))
		}
		for _, r := range []api.CreateGroupSnapshot{
			{Volumes: volumes, Name: "auto-1"},
			{Volumes: volumes, Name: "frozen-3", Retain: true},
			{Volumes: volumes, Name: "frozen-3", Labels: api.Labels{"k": "v"}},
			{Volumes: []string{"other", "db"}, Name: "frozen-3"},
		} {
			p.Fails(api.ReasonOutOfScope, ErrorOf(c.CreateGroupSnapshot(ctx, r)))
			single := api.CreateSnapshot{Name: r.Name, Retain: r.Retain}
			if r.Labels != nil {
				single.Labels = &r.Labels
			}
			p.Fails(api.ReasonOutOfScope, ErrorOf(c.CreateSnapshot(ctx, r.Volumes[0], single)))
		}
		p.Fails(api.ReasonOutOfScope, c.DeleteSnapshot(ctx, "db", manual.Name))
		p.Fails(api.ReasonOutOfScope, c.DeleteSnapshot(ctx, "db", manual.UUID))
		p.Fails(api.ReasonOutOfScope, c.DeleteSnapshot(ctx, "other", "frozen-0"))

		for _, r := range api.Routes() {
			changesOrDownloads := r.Method != "GET" || r.ID == "exportImage"
			if !changesOrDownloads || slices.Contains([]string{"createSnapshot", "createGroupSnapshot", "deleteSnapshot"}, r.ID) {
				continue
			}
			if w := CallRemote(n, token.Secret, r.Method, strings.ReplaceAll(r.Path, "{name}", "db"), nil); w.Code != 403 {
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
	p := NewPlatform(t, StartNode(t, NodeConfig(t)))
	p.Fails("invalid", ErrorOf(p.First.CreateAccessToken(t.Context(), api.CreateAccessToken{Name: "all", Role: api.RoleSnapshotter})))
	p.Ok(catalog.SetLevel(p.Nodes[0].Parts.Catalog, 5))
	p.Fails(api.ReasonUpgradeIncomplete, ErrorOf(p.First.CreateAccessToken(t.Context(), snapshotterRequest)))
}
