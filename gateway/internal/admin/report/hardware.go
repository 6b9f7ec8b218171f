package report

import (
	"context"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/host"
)

// Hardware implements api.HardwareService.
func (a *Service) Hardware(ctx context.Context, omit string) (api.Gathered[api.Hardware], error) {
	own, err := a.NodeHardware(ctx, omit)
	if err != nil {
		return api.Gathered[api.Hardware]{}, err
	}
	answers := fleet.EachNode(ctx, a.opt.Fleet, []api.Hardware{own}, func(n fleet.Node, ctx context.Context) ([]api.Hardware, error) {
		h, err := n.NodeHardware(ctx, omit)
		if err != nil {
			return nil, err
		}
		return []api.Hardware{h}, nil
	})
	return fleet.Gather(answers, func(h *api.Hardware) (*string, time.Time) { return &h.Node, time.Time{} }), nil
}

// NodeHardware implements api.HardwareService.
func (a *Service) NodeHardware(_ context.Context, omit string) (api.Hardware, error) {
	if omit != "" && omit != api.OmitAdapters {
		return api.Hardware{}, api.Errorf(api.CodeInvalid, "invalid omit %q: use %q, or leave it out", omit, api.OmitAdapters)
	}
	h := host.Hardware(omit != api.OmitAdapters)
	h.Node = a.opt.Fleet.Self.String()
	return h, nil
}
