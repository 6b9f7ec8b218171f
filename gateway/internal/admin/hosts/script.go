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

// iserScriptKind stands for connect.Multipath with the transport iSER.
const iserScriptKind = "linux-iser"

// getsScript reports whether a kind of host logs in with the kernel and multipath.
func getsScript(kind string) bool {
	return kind == connect.Multipath || kind == connect.LibvirtMultipath || kind == iserScriptKind
}

// ConnectHost implements api.HostService. It stores a transport or a kind only once the commands are written.
func (a *Service) ConnectHost(ctx context.Context, host string, r api.ConnectHost) (api.HostScript, error) {
	if r.Transport != "" || strings.EqualFold(r.Kind, iserScriptKind) { // a change must not act on a name that has moved
		if err := a.opt.Volumes.Refresh(); err != nil {
			return api.HostScript{}, err
		}
	}
	state := a.opt.Catalog.State()
	initiator, err := rules.FindInitiator(&state, api.Scope{}, host)
	if err != nil {
		return api.HostScript{}, err
	}
	named := *cmp.Or(rules.NamedHost(&state, initiator), &catalog.Host{Initiator: initiator})
	if r.Volume != "" || r.Device != "" {
		return a.guestDisk(ctx, &state, named, r)
	}
	kind := cmp.Or(strings.ToLower(r.Kind), named.Kind, connect.Multipath)
	transport, err := requestedTransport(kind, r.Transport)
	if kind != iserScriptKind {
		_, unknown := rules.CheckKind(kind)
		err = cmp.Or(unknown, err)
	}
	if err != nil {
		return api.HostScript{}, err
	}
	stored := rules.HostTransports(&state)[initiator]
	setup := connect.Setup{
		Host: rules.ShowHost(&state, initiator), Initiator: initiator, Transport: cmp.Or(transport, stored),
		Guests: kind == connect.LibvirtMultipath || named.Kind == connect.LibvirtMultipath,
	}
	if setup.Logins, err = loginsOf(&state, initiator); err != nil {
		return api.HostScript{}, err
	}
	out, err := a.hostScript(ctx, &state, kind, setup)
	if err != nil {
		return out, err
	}
	if transport != "" {
		if err := rules.Require(&state, rules.Transports); err != nil {
			out.Warning = "the transport is not stored: " + err.Error()
		} else if transport != named.Transport {
			if err := a.update(func(s *catalog.State) error { return rules.SetTransport(s, initiator, transport) }); err != nil {
				return api.HostScript{}, err
			}
		}
	}
	out.Warning = cmp.Or(a.noteKind(&state, named, kind), out.Warning)
	return out, nil
}

// noteKind remembers the kind of the commands that a host without a stated kind was given, so that its
// steps suit them. It returns a warning, or "". The commands are valid even without a quorum.
func (a *Service) noteKind(state *catalog.State, h catalog.Host, kind string) string {
	if h.Kind != "" && h.Kind != kind && !(getsScript(h.Kind) && getsScript(kind)) {
		return fmt.Sprintf(`these commands are for %s, but the kind of host %s is %s: see "isergate host set"`, kind, h.Name, h.Kind)
	}
	if kind == connect.Multipath || kind == iserScriptKind {
		kind = ""
	}
	if h.Name == "" || h.Kind != "" || h.ConnectedAs == kind || rules.Require(state, rules.HostKinds) != nil {
		return ""
	}
	err := a.update(func(s *catalog.State) error {
		now := s.Host(h.Name)
		if now == nil || now.Initiator != h.Initiator || now.Kind != "" {
			return errUnchanged
		}
		now.ConnectedAs = kind
		return nil
	})
	if err != nil {
		return fmt.Sprintf("later steps for host %s may not suit these commands: %v", h.Name, err)
	}
	return ""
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
	case !getsScript(kind) && kind != esxiKind && transport == config.TransportISER:
		return "", rules.Invalid("there are no iSER commands for %.40q: use --transport tcp, or the kind multipath or libvirt-multipath", kind)
	}
	return transport, nil
}

// hostScript writes the commands of a kind.
func (a *Service) hostScript(ctx context.Context, s *catalog.State, kind string, setup connect.Setup) (out api.HostScript, err error) {
	out.Kind = kind
	if getsScript(kind) {
		setup.Paths = a.opt.Paths(ctx)
		if setup.Transport != "" {
			if err := checkServed(setup.Paths, setup.Transport); err != nil {
				return api.HostScript{}, err
			}
		}
		out.Text, err = connect.Script(setup)
		return out, err
	}
	if setup.Transport == config.TransportISER && kind != esxiKind {
		out.Warning = overTCP(setup.Host)
		out.Text = "# Note: " + out.Warning + ".\n"
	}
	if setup.Transport == config.TransportISER && kind == esxiKind {
		setup.Paths = a.opt.Paths(ctx)
		if fabrics := setup.Fabrics(); fabrics != "" && !strings.Contains(fabrics, "RoCE") {
			out.Warning = fmt.Sprintf("ESXi's iSER needs RoCE, but the nodes serve only %s: use --transport tcp", fabrics)
		}
	}
	for _, login := range setup.Logins {
		how, err := a.instructions(ctx, s, login.Target, kind, setup.Initiator, setup.Transport)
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
