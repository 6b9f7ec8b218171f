package admin

import (
	"context"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/guards"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// router locates volumes for the route table of package api.
type router struct{ a *Service }

var (
	_ api.GuardWatcher  = router{}
	_ api.OwnerFollower = router{}
)

// Router returns the api.Router of a node.
func Router(a *Service) api.Router { return router{a} }

func (r router) Ready() error                     { return r.a.opt.Fleet.Ready() }
func (r router) Refresh() error                   { return r.a.opt.Volumes.Refresh() }
func (r router) Complete(v api.Volume) api.Volume { return r.a.opt.Complete(v) }
func (r router) Propagate(ctx context.Context)    { r.a.opt.Fleet.Propagate(ctx) }

func (r router) WatchGuards(ctx context.Context, route string, args []string, body any, call func() error) error {
	return guards.Watcher{Node: r.a.opt.Node, Ledger: r.a.opt.Ledger}.WatchGuards(ctx, route, args, body, call)
}

// Refresh implements api.Refresher.
func (a *Service) Refresh(context.Context) error { return a.opt.Volumes.Refresh() }

// Owner completes api.Router. The Handler uses AtOwner instead.
func (r router) Owner(name string) (owner api.Service, release func(), err error) {
	err = r.AtOwner(context.Background(), name, string(fleet.Immediate), func(_ context.Context, s api.Service) error {
		owner = s
		return nil
	})
	return owner, func() {}, err
}

func (r router) AtOwner(ctx context.Context, name, mode string, call func(context.Context, api.Service) error) error {
	state := r.a.opt.Catalog.State()
	entry, err := rules.Find(&state, name)
	if err != nil {
		return err
	}
	return r.a.opt.Fleet.AtOwner(ctx, entry.ID, fleet.Mode(mode), func(ctx context.Context, n fleet.Node) error { return call(ctx, n) })
}

func (r router) Orphaned(name string) bool {
	v, err := r.a.opt.Lookup(name)
	return err == nil && v.Copy.Orphaned()
}

func (r router) Volumes(ctx context.Context) ([]api.Volume, error) {
	all, err := r.a.Volumes(ctx)
	index := make(map[string]int, len(all))
	for i := range all {
		index[all[i].UUID] = i
	}
	for _, answer := range fleet.EachNode(ctx, r.a.opt.Fleet, nil, fleet.Node.Volumes) {
		for _, v := range answer.Value {
			if i, listed := index[v.UUID]; listed && all[i].Owner == answer.Node.ID {
				v.NAA, v.Labels, v.Mappings = all[i].NAA, all[i].Labels, all[i].Mappings // the owner may lag
				v.Name, v.Trash = all[i].Name, all[i].Trash
				all[i] = v
			}
		}
	}
	return all, err
}
