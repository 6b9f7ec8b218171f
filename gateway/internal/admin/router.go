package admin

import (
	"context"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// router locates volumes for the route table of package api.
type router struct{ a *Service }

// Router returns the api.Router of a node.
func Router(a *Service) api.Router { return router{a} }

func (r router) Ready() error   { return r.a.opt.Topology.Ready() }
func (r router) Refresh() error { return r.a.opt.Volumes.Refresh() }

// Propagate ignores failures: the change stands, and a node applies it when it can.
func (r router) Propagate(ctx context.Context) {
	if r.a.opt.Member == nil {
		return
	}
	var asking sync.WaitGroup
	defer asking.Wait()
	for _, node := range r.a.opt.Member.Raft.Roster() {
		if node.ID == r.a.opt.Member.Raft.ID() {
			continue
		}
		asking.Go(func() {
			timeout := peerTimeout
			if node.Lease == nil || node.Lease.Expired {
				timeout = expiredTimeout
			}
			ctx, cancel := context.WithTimeout(ctx, timeout)
			defer cancel()
			peer, _ := r.a.refreshers.LoadOrStore(node.ID, r.a.opt.Topology.Client(node.ID))
			_ = peer.(*api.Client).Refresh(ctx)
		})
	}
}

// Refresh implements api.Refresher.
func (a *Service) Refresh(context.Context) error { return a.opt.Volumes.Refresh() }

func (r router) Owner(name string) (api.Service, func(), error) {
	state := r.a.opt.Catalog.State()
	entry, err := rules.Find(&state, name)
	if err != nil {
		return nil, nil, err
	}
	owner, _ := r.a.opt.Topology.Owner(entry.ID)
	if owner == state.Node || owner == uuid.Nil {
		return r.a, func() {}, nil
	}
	c := r.a.opt.Topology.Client(owner)
	return c, c.Close, nil
}

func (r router) Orphaned(name string) bool {
	v, err := r.a.lookup(name)
	return err == nil && v.Copy.Orphaned()
}

func (r router) Complete(v api.Volume) api.Volume {
	state := r.a.opt.Catalog.State()
	if entry, err := rules.Find(&state, v.UUID); err == nil {
		v.NAA, v.Labels, v.Protected = volume.NAA(entry), state.Labels[entry.ID], entry.Protected
	}
	return v
}

func (r router) Volumes(ctx context.Context) ([]api.Volume, error) {
	all, err := r.a.Volumes(ctx)
	index := make(map[string]int, len(all))
	for i := range all {
		index[all[i].UUID] = i
	}
	for _, answer := range askAll(ctx, r.a, nil, (*api.Client).Volumes) {
		for _, v := range answer.value {
			if i, listed := index[v.UUID]; listed && all[i].Owner == answer.node.ID {
				v.NAA, v.Labels, v.Mappings = all[i].NAA, all[i].Labels, all[i].Mappings // the owner may lag
				v.Name, v.Trash = all[i].Name, all[i].Trash
				all[i] = v
			}
		}
	}
	return all, err
}

// describeAtOwner returns the owner's view of a volume, or this node's if the owner is unavailable.
func (a *Service) describeAtOwner(ctx context.Context, id uuid.UUID) (api.Volume, error) {
	owner, release, err := router{a}.Owner(id.String())
	if err != nil {
		return api.Volume{}, err
	}
	defer release()
	v, err := owner.Volume(ctx, id.String())
	if api.CodeOf(err) == api.CodeUnavailable {
		return a.Volume(ctx, id.String())
	}
	return router{a}.Complete(v), err
}

func (a *Service) changeAtOwner(ctx context.Context, id uuid.UUID, r api.ChangeVolume) error {
	owner, release, err := router{a}.Owner(id.String())
	if err == nil {
		defer release()
		_, err = owner.ChangeVolume(ctx, id.String(), r)
	}
	return err
}
