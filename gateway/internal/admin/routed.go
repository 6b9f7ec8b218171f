package admin

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

// peerTimeout bounds a listing's wait for other nodes.
const peerTimeout = 2 * time.Second

// Routed is the API that administrators use: a request about a volume goes to its owner. Other
// nodes call the Service itself, so no request is routed twice.
type Routed struct{ *Service }

// ask calls f with the API of a volume's owner.
func ask[T any](r Routed, name string, f func(api.Service) (T, error)) (none T, _ error) {
	if err := r.opt.Topology.Ready(); err != nil {
		return none, err
	}
	state := r.opt.Catalog.State()
	entry, err := find(&state, name)
	if err != nil {
		return none, err
	}
	owner, _ := r.opt.Topology.Owner(entry.ID)
	if owner == state.Node || owner == uuid.Nil {
		return f(r.Service)
	}
	c := r.opt.Topology.Client(owner)
	defer c.Close()
	return f(c)
}

// Volume implements api.Service.
func (r Routed) Volume(ctx context.Context, name string) (api.Volume, error) {
	v, err := ask(r, name, func(s api.Service) (api.Volume, error) { return s.Volume(ctx, name) })
	if api.CodeOf(err) == api.CodeUnavailable && r.opt.Topology.Ready() == nil {
		return r.Service.Volume(ctx, name) // what this node knows of it
	}
	return v, err
}

// ChangeVolume implements api.Service.
func (r Routed) ChangeVolume(ctx context.Context, name string, c api.ChangeVolume) (api.Volume, error) {
	return ask(r, name, func(s api.Service) (api.Volume, error) { return s.ChangeVolume(ctx, name, c) })
}

// WaitVolume implements api.Service.
func (r Routed) WaitVolume(ctx context.Context, name string, w api.WaitVolume) (api.Volume, error) {
	return ask(r, name, func(s api.Service) (api.Volume, error) { return s.WaitVolume(ctx, name, w) })
}

// ClearReservations implements api.Service.
func (r Routed) ClearReservations(ctx context.Context, name string) (api.Reservations, error) {
	return ask(r, name, func(s api.Service) (api.Reservations, error) { return s.ClearReservations(ctx, name) })
}

// Targets implements api.Service.
func (r Routed) Targets(ctx context.Context) ([]api.Target, error) {
	if err := r.opt.Topology.Ready(); err != nil {
		return nil, err
	}
	return r.Service.Targets(ctx)
}

// RenameVolume implements api.Renamer.
func (r Routed) RenameVolume(ctx context.Context, name string, to api.RenameVolume) (api.Volume, error) {
	v, err := ask(r, name, func(s api.Service) (api.Volume, error) { return s.(api.Renamer).RenameVolume(ctx, name, to) })
	if err == nil {
		_ = r.opt.Volumes.Refresh() // so that this node knows the new name; the rename stands either way
	}
	return v, err
}

// DeleteVolume implements api.Service. With no in-sync replica online, this node acts for the owner.
func (r Routed) DeleteVolume(ctx context.Context, name string, d api.DeleteVolume) error {
	_, err := ask(r, name, func(s api.Service) (struct{}, error) { return struct{}{}, s.DeleteVolume(ctx, name, d) })
	if v, missing := r.lookup(name); api.CodeOf(err) == api.CodeUnavailable && missing == nil && v.Copy.Orphaned() {
		return r.Service.DeleteVolume(ctx, name, d)
	}
	if err == nil {
		_ = r.opt.Volumes.Refresh() // so that this node no longer lists it; the deletion stands either way
	}
	return err
}

// Volumes implements api.Service: each volume as its owner sees it.
func (r Routed) Volumes(ctx context.Context) ([]api.Volume, error) {
	if err := r.opt.Topology.Ready(); err != nil {
		return nil, err
	}
	all, err := r.Service.Volumes(ctx)
	if err != nil {
		return nil, err
	}
	index := make(map[string]int, len(all))
	for i := range all {
		index[all[i].UUID] = i
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	for node, peer := range r.opt.Topology.Peers() {
		theirs, err := peer.Volumes(ctx)
		peer.Close()
		if err != nil {
			r.opt.Logger.Debug("cannot list the volumes of another node", "of_node", node, "err", err)
		}
		for _, v := range theirs {
			if i, listed := index[v.UUID]; listed && all[i].Owner == node.String() {
				all[i] = v
			}
		}
	}
	return all, nil
}
