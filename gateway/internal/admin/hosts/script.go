package hosts

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/connect"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// The kinds of host that get the script. The second stands for the first with the transport iSER.
const (
	scriptKind     = "multipath"
	iserScriptKind = "linux-iser"
)

// ConnectHost implements api.HostService. It stores a transport only once the commands are written.
func (a *Service) ConnectHost(ctx context.Context, host string, r api.ConnectHost) (api.HostScript, error) {
	kind := cmp.Or(strings.ToLower(r.Kind), scriptKind)
	transport, err := requestedTransport(kind, r.Transport)
	if err != nil {
		return api.HostScript{}, err
	}
	if transport != "" { // a change must not act on a name that has moved
		if err := a.opt.Volumes.Refresh(); err != nil {
			return api.HostScript{}, err
		}
	}
	state := a.opt.Catalog.State()
	initiator, err := rules.FindInitiator(&state, api.Scope{}, host)
	if err != nil {
		return api.HostScript{}, err
	}
	stored := rules.HostTransports(&state)[initiator]
	setup := connect.Setup{Host: rules.ShowHost(&state, initiator), Initiator: initiator, Transport: cmp.Or(transport, stored)}
	if setup.Logins, err = loginsOf(&state, initiator); err != nil {
		return api.HostScript{}, err
	}
	out, err := a.hostScript(ctx, &state, kind, setup)
	if err != nil || transport == "" {
		return out, err
	}
	if err := rules.Require(&state, rules.Transports); err != nil {
		out.Warning = "the transport is not stored: " + err.Error()
		return out, nil
	}
	if transport != rules.NamedTransport(&state, initiator) {
		err = a.update(func(s *catalog.State) error { return rules.SetTransport(s, initiator, transport) })
	}
	if err != nil {
		return api.HostScript{}, err
	}
	return out, nil
}

// requestedTransport returns the transport that a request states, or "".
func requestedTransport(kind, given string) (string, error) {
	transport, err := rules.CheckTransport(given)
	switch {
	case err != nil:
		return "", err
	case kind == iserScriptKind && transport == config.TransportTCP:
		return "", rules.Invalid("--for %s contradicts --transport tcp: leave out --for", kind)
	case kind == iserScriptKind:
		return config.TransportISER, nil
	case kind != scriptKind && transport == config.TransportISER:
		return "", rules.Invalid("there are no iSER commands for %.40q: leave out --for, or use --transport tcp", kind)
	}
	return transport, nil
}

// hostScript writes the commands of a kind.
func (a *Service) hostScript(ctx context.Context, s *catalog.State, kind string, setup connect.Setup) (out api.HostScript, err error) {
	out.Kind = kind
	if kind == scriptKind || kind == iserScriptKind {
		setup.Paths = a.opt.Paths(ctx)
		if setup.Transport != "" {
			if err := checkServed(setup.Paths, setup.Transport); err != nil {
				return api.HostScript{}, err
			}
		}
		out.Text, err = connect.Script(setup)
		return out, err
	}
	if setup.Transport == config.TransportISER {
		out.Warning = overTCP(setup.Host)
		out.Text = "# Note: " + out.Warning + ".\n"
	}
	for _, login := range setup.Logins {
		how, err := a.instructions(ctx, s, login.Target, kind, setup.Initiator)
		if err != nil {
			return api.HostScript{}, err
		}
		out.Text += connect.Secrets(kind, login.CHAP) + how.Text
	}
	return out, nil
}

// overTCP is the warning for commands that would put an iSER host on TCP.
func overTCP(host string) string {
	return fmt.Sprintf(`these commands use TCP, but the transport of host %q is iSER, so its paths will be reported as a problem`, host)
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
