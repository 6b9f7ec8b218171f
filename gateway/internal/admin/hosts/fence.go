package hosts

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/iser/scsi"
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
	ask := func(c fleet.Node, ctx context.Context) (struct{}, error) {
		return struct{}{}, c.FenceVolume(ctx, id.String())
	}
	owner, _ := a.opt.Fleet.Owner(id)
	for _, x := range fleet.EachNode(ctx, a.opt.Fleet, struct{}{}, ask) {
		if x.Err != nil && x.Node.ID == owner.String() { // EachNode allows less time
			return a.opt.Fleet.AtOwner(ctx, id, fleet.Repeatable, func(ctx context.Context, n fleet.Node) error { return n.FenceVolume(ctx, id.String()) })
		}
	}
	return nil
}

// FenceVolume implements api.AttachService.
func (a *Service) FenceVolume(ctx context.Context, name string) error {
	if err := a.opt.Volumes.Refresh(); err != nil {
		return err
	}
	v, err := a.opt.Lookup(name)
	if api.CodeOf(err) == api.CodeNotFound {
		return nil
	} else if err != nil {
		return err
	}
	if v.Entry().Reverting { // a host that stays logged in may have commands from before its devices were refused
		return v.Unit.AbortCommands(ctx, func(scsi.Nexus) bool { return true })
	}
	return v.Unit.AbortCommands(ctx, a.opt.Frontend.Detached(v.ID))
}
