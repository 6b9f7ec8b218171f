package hosts

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/connect"
	"github.com/isergate/isergate/gateway/internal/rules"
)

const scriptKind = "multipath"

// ConnectHost implements api.HostService.
func (a *Service) ConnectHost(ctx context.Context, host string, r api.ConnectHost) (api.HostScript, error) {
	state := a.opt.Catalog.State()
	initiator, err := rules.FindInitiator(&state, api.Scope{}, host)
	if err != nil {
		return api.HostScript{}, err
	}
	setup := connect.Setup{Host: rules.ShowHost(&state, initiator), Initiator: initiator}
	if setup.Logins, err = loginsOf(&state, initiator); err != nil {
		return api.HostScript{}, err
	}
	out := api.HostScript{Kind: cmp.Or(strings.ToLower(r.Kind), scriptKind)}
	if out.Kind != scriptKind {
		for _, login := range setup.Logins {
			how, err := a.Connect(ctx, login.Target, out.Kind, initiator)
			if err != nil {
				return api.HostScript{}, err
			}
			out.Text += connect.Secrets(out.Kind, login.CHAP) + how.Text
		}
		return out, nil
	}
	setup.Paths = slices.DeleteFunc(a.opt.Paths(ctx), func(p api.Path) bool { return !slices.Contains(p.Transports, config.TransportTCP) })
	if len(setup.Paths) == 0 {
		return api.HostScript{}, rules.Conflict("no portal serves TCP: use --for linux-iser")
	}
	out.Text, err = connect.Script(setup)
	return out, err
}

// loginsOf returns the targets that hold a host's disks. Those of scoped tokens are left out, because
// their drivers log in themselves.
func loginsOf(s *catalog.State, initiator string) (logins []connect.Login, _ error) {
	name := rules.ShowHost(s, initiator)
	for i := range s.Targets {
		t := &s.Targets[i]
		if t.Host != initiator || t.Scope != "" || len(t.LUNs) == 0 {
			continue
		}
		login := connect.Login{Target: t.Name}
		for _, lun := range t.LUNs {
			login.Disks = append(login.Disks, describeAttachment(s, api.Scope{}, t, lun))
		}
		acl := t.ACL(initiator)
		if acl == nil {
			return nil, rules.Conflict(`host %s has no credentials: run "isergate volume attach %s %[1]s" again`, name, rules.DescribeLUN(s, t.LUNs[0]).Disk())
		}
		login.CHAP = credentials(acl.CHAP)
		logins = append(logins, login)
	}
	if logins == nil {
		return nil, rules.Conflict(`no volume is attached to host %s: run "isergate volume attach VOLUME %[1]s" first, or see "Disconnect a host" in the manual`, name)
	}
	return logins, nil
}
