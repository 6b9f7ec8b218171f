package admin

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
)

// fenceTimeout bounds the wait for a volume's owner.
const fenceTimeout = 20 * time.Second

// fence runs FenceVolume on every node that answers, and fails unless the owner did. The owner
// executes all commands, and a later owner applies all earlier changes before it serves (G11).
func (a *Service) fence(ctx context.Context, id uuid.UUID) error {
	ctx, cancel := context.WithTimeout(ctx, fenceTimeout)
	defer cancel()
	if err := a.FenceVolume(ctx, id.String()); err != nil {
		return err
	}
	ask := func(c *api.Client, ctx context.Context) (struct{}, error) {
		return struct{}{}, c.FenceVolume(ctx, id.String())
	}
	owner, _ := a.opt.Topology.Owner(id)
	for _, x := range askAll(ctx, a, struct{}{}, ask) {
		if x.err != nil && x.node.ID == owner.String() { // askAll allows less time
			c := a.opt.Topology.Client(owner)
			defer c.Close()
			return c.FenceVolume(ctx, id.String())
		}
	}
	return nil
}

// FenceVolume implements api.AttachService.
func (a *Service) FenceVolume(ctx context.Context, name string) error {
	if err := a.opt.Volumes.Refresh(); err != nil {
		return err
	}
	v, err := a.lookup(name)
	if api.CodeOf(err) == api.CodeNotFound {
		return nil
	} else if err != nil {
		return err
	}
	return v.Unit.AbortCommands(ctx, a.opt.Frontend.Detached(v.ID))
}
