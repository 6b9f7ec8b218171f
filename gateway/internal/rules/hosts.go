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

// CheckHost validates a host, and returns it with its initiator normalized.
func CheckHost(name, initiator string) (catalog.Host, error) {
	initiator, err := catalog.CheckInitiatorName(initiator)
	if err = cmp.Or(catalog.CheckHostName(name), err); err != nil {
		return catalog.Host{}, Invalid("%w", err)
	}
	return catalog.Host{Name: name, Initiator: initiator}, nil
}

// AddHost adds a valid host. With rename, it replaces the name that the initiator has.
func AddHost(s *catalog.State, h catalog.Host, rename bool) error {
	if err := Require(s, HostNames); err != nil {
		return err
	}
	switch has, other := s.Host(h.Name), s.HostName(h.Initiator); {
	case has != nil && *has == h:
		return nil
	case has != nil:
		return Conflict("host %s already exists, with the initiator %s: choose another name", h.Name, has.Initiator).Because(api.ReasonAlreadyExists)
	case other != "" && !rename:
		return Conflict("initiator %s belongs to host %s, and two machines must not share one: use another initiator name, or --rename if it is the same machine",
			h.Initiator, other).Because(api.ReasonAlreadyExists)
	case other == "" && len(s.Hosts) >= catalog.MaxHosts:
		return Conflict("the limit of %d hosts is reached: remove one", catalog.MaxHosts).Because(api.ReasonLimitReached)
	}
	s.SetHost(h)
	return nil
}

// DescribeMapping is the API's view of a LUN's place.
func DescribeMapping(s *catalog.State, target string, number uint16) api.Mapping {
	t := s.Target(target)
	return api.Mapping{Target: target, LUN: number, ReadOnly: t.LUN(number).ReadOnly, Host: t.Host, HostName: s.HostName(t.Host)}
}
