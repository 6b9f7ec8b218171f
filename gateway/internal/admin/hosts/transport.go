package hosts

import (
	"context"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// ChangeHost implements api.HostChanger.
func (a *Service) ChangeHost(ctx context.Context, host string, r api.ChangeHost) (api.Host, error) {
	initiator, err := a.findInitiator(ctx, host)
	if err != nil {
		return api.Host{}, err
	}
	var transport string
	if !strings.EqualFold(r.Transport, api.NoTransport) {
		transport, err = rules.CheckTransport(r.Transport)
		if err != nil || transport == "" {
			return api.Host{}, rules.Invalid("unknown transport %.40q: use tcp, iser or %s", r.Transport, api.NoTransport)
		}
		if err := checkServed(a.opt.Paths(ctx), transport); err != nil {
			return api.Host{}, err
		}
	}
	state, err := a.opt.Volumes.Update(func(s *catalog.State) error { return rules.SetTransport(s, initiator, transport) })
	if err != nil {
		return api.Host{}, err
	}
	h := catalog.Host{Name: state.HostName(initiator), Initiator: initiator}
	return a.hostDescriber(ctx, &state)(h, attachedDisks(&state)[initiator]), nil
}

// checkServed refuses a transport that no portal serves.
func checkServed(paths []api.Path, transport string) error {
	if slices.ContainsFunc(paths, func(p api.Path) bool { return slices.Contains(p.Transports, transport) }) {
		return nil
	}
	other := config.TransportTCP
	if transport == config.TransportTCP {
		other = config.TransportISER
	}
	return rules.Conflict("no portal serves %s: use --transport %s, or change transport= in the nodes' portals", api.TransportName(transport), other)
}

// transportToState returns the transport of an attachment, or "" if no portal serves it. That is no
// error, because a driver learns the portals only from the reply.
func (a *Service) transportToState(ctx context.Context, r api.AttachVolume) (string, error) {
	if r.Transport == api.NoTransport {
		return r.Transport, nil
	}
	transport, err := rules.CheckTransport(r.Transport)
	if transport == "" || checkServed(a.opt.Paths(ctx), transport) != nil {
		return "", err
	}
	return transport, nil
}
