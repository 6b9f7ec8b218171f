package rules

import (
	"cmp"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// FindInitiator returns the initiator of a host that is given by its name or its initiator name.
// Names belong to the whole site, so a scoped token cannot use them.
func FindInitiator(s *catalog.State, scope api.Scope, host string) (string, error) {
	if scope.Prefix == "" && catalog.CheckHostName(host) == nil {
		if h := s.Host(host); h != nil {
			return h.Initiator, nil
		}
		return "", Invalid(`there is no host %q: see "isergate host list", or give an initiator name such as iqn.2026-11.com.example:name`, host)
	}
	initiator, err := catalog.CheckInitiatorName(host)
	if err != nil {
		return "", Invalid("%w", err)
	}
	return initiator, nil
}

// ShowHost returns the name of an initiator, or else the initiator.
func ShowHost(s *catalog.State, initiator string) string {
	return cmp.Or(s.HostName(initiator), initiator)
}

// CheckHost validates a host, and returns it with its initiator, transport and kind normalized.
func CheckHost(h catalog.Host) (_ catalog.Host, err error) {
	h.Initiator, err = catalog.CheckInitiatorName(h.Initiator)
	if err = cmp.Or(catalog.CheckHostName(h.Name), err); err != nil {
		return catalog.Host{}, Invalid("%w", err)
	}
	if h.Transport, err = CheckTransport(h.Transport); err != nil {
		return catalog.Host{}, err
	}
	h.Kind, err = CheckKind(h.Kind)
	return h, err
}

// AddHost adds a valid host. With rename, it replaces the name that the initiator has. A host
// that is given without a transport or a kind keeps its own.
func AddHost(s *catalog.State, h catalog.Host, rename bool) error {
	if err := Require(s, HostNames); err != nil {
		return err
	}
	if h.Transport != "" {
		if err := Require(s, Transports); err != nil {
			return err
		}
	}
	if h.Kind != "" {
		if err := Require(s, HostKinds); err != nil {
			return err
		}
	}
	has, other := s.Host(h.Name), s.HostName(h.Initiator)
	switch {
	case has != nil && has.Initiator == h.Initiator:
		return cmp.Or(checkSame(h.Name, "transport", HostTransports(s)[h.Initiator], h.Transport), checkSame(h.Name, "kind", has.Kind, h.Kind))
	case has != nil:
		return Conflict("host %s already exists, with the initiator %s: choose another name", h.Name, has.Initiator).Because(api.ReasonAlreadyExists)
	case other != "" && !rename:
		return Conflict("initiator %s belongs to host %s, and two machines must not share one: use another initiator name, or --rename if it is the same machine",
			h.Initiator, other).Because(api.ReasonAlreadyExists)
	case other == "" && len(s.Hosts) >= catalog.MaxHosts:
		return Conflict("the limit of %d hosts is reached: remove one", catalog.MaxHosts).Because(api.ReasonLimitReached)
	}
	if was := s.Host(other); was != nil {
		h.Transport = cmp.Or(h.Transport, was.Transport)
		if h.Kind == "" {
			h.Kind, h.ConnectedAs = was.Kind, was.ConnectedAs
		}
	}
	s.SetHost(h)
	if h.Transport != "" {
		return cmp.Or(SetTransport(s, h.Initiator, h.Transport), CheckKindHasTransport(s, h.Initiator))
	}
	return nil
}

// checkSame refuses to repeat AddHost with another value of a setting.
func checkSame(host, setting, has, wanted string) error {
	if wanted == "" || wanted == has {
		return nil
	}
	with := "without a " + setting
	if has != "" {
		with = "with the " + setting + " " + has
	}
	return Conflict(`host %s already exists, %s: to change that, run "isergate host set %[1]s --%[3]s %[4]s"`,
		host, with, setting, wanted).Because(api.ReasonAlreadyExists)
}

// DescribeMapping is the API's view of a LUN's place.
func DescribeMapping(s *catalog.State, target string, number uint16) api.Mapping {
	t := s.Target(target)
	return api.Mapping{Target: target, LUN: number, ReadOnly: t.LUN(number).ReadOnly, Host: t.Host, HostName: s.HostName(t.Host)}
}
