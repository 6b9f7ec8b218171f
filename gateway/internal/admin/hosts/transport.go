package hosts

import (
	"context"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// transportToSet validates api.ChangeHost.Transport, and returns what is to be stored.
func (a *Service) transportToSet(ctx context.Context, given string) (string, error) {
	if given == "" || strings.EqualFold(given, api.NoTransport) {
		return "", nil
	}
	transport, err := rules.CheckTransport(given)
	if err != nil {
		return "", rules.Invalid("unknown transport %.40q: use tcp, iser or %s", given, api.NoTransport)
	}
	return transport, checkServed(a.opt.Paths(ctx), transport)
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
