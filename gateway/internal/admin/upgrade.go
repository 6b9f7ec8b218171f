package admin

import (
	"context"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

var _ api.UpgradeService = (*Service)(nil)

// shownLevel maps everything before the first finalization to 2, the object format in use then.
func shownLevel(level uint8) int { return max(2, int(level)) }

// Upgrade implements api.UpgradeService.
func (a *Service) Upgrade(context.Context) (api.Upgrade, error) {
	state := a.opt.Catalog.State()
	out := api.Upgrade{Level: shownLevel(state.Level), Supported: shownLevel(meta.SupportedLevel()), Finalized: !state.UpgradePending(), Ready: true}
	if a.opt.Member == nil {
		out.Nodes = []api.UpgradeNode{{ID: state.Node.String(), Online: true, Supported: out.Supported}}
		return out, nil
	}
	s := a.opt.Member.Raft.State()
	out.Ready = len(s.NodesBelow(meta.SupportedLevel())) == 0
	for _, n := range s.Nodes {
		if lease := s.Lease(n.ID); n.State != meta.Gone {
			out.Nodes = append(out.Nodes, api.UpgradeNode{
				ID: n.ID.String(), Address: n.Address, Online: lease != nil && !lease.Expired, Supported: shownLevel(n.Knows),
			})
		}
	}
	return out, nil
}

// FinalizeUpgrade implements api.UpgradeService.
func (a *Service) FinalizeUpgrade(ctx context.Context) (api.Upgrade, error) {
	a.entering.Lock()
	defer a.entering.Unlock()
	if err := a.checkNotRestarting(); err != nil {
		return api.Upgrade{}, err
	}
	var raised bool
	if _, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		raised, s.Level = s.UpgradePending(), meta.SupportedLevel()
		return nil
	}); err != nil {
		return api.Upgrade{}, err
	}
	if raised {
		a.opt.Events.Emit("info", "upgrade_finalized", uuid.Nil, fmt.Sprintf("the format level is now %d; a downgrade is no longer possible", meta.SupportedLevel()))
	}
	return a.Upgrade(ctx)
}
