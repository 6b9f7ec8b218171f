package rules

import (
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
)

// A host's transport is stored in two places. An administrator states it for the host's name. An
// attachment states it for the host's targets of one scope, so that a token affects only the paths
// to its own disks. The name's transport takes precedence.

// CheckTransport validates a transport, which may be empty, and returns it in lower case.
func CheckTransport(transport string) (string, error) {
	switch lower := strings.ToLower(transport); lower {
	case "", config.TransportTCP, config.TransportISER:
		return lower, nil
	}
	return "", Invalid("unknown transport %.40q: use tcp or iser", transport)
}

// NamedTransport returns the transport that is stated for an initiator's name, or "".
func NamedTransport(s *catalog.State, initiator string) string {
	if h := NamedHost(s, initiator); h != nil {
		return h.Transport
	}
	return ""
}

// HostTransports returns the stated transports by initiator. If a host's targets disagree, it is iSER.
func HostTransports(s *catalog.State) map[string]string {
	all := map[string]string{}
	for i := range s.Targets {
		t := &s.Targets[i]
		if t.Transport != "" && all[t.Host] != config.TransportISER {
			all[t.Host] = t.Transport
		}
	}
	for _, h := range s.Hosts {
		if h.Transport != "" {
			all[h.Initiator] = h.Transport
		}
	}
	return all
}

// SetTransport stores an administrator's choice, in place of all that attachments have stated. An
// empty transport removes it. A host without a name must have a target.
func SetTransport(s *catalog.State, initiator, transport string) error {
	if err := Require(s, Transports); err != nil {
		return err
	}
	named, ofTargets := false, transport
	for i := range s.Hosts {
		if h := &s.Hosts[i]; h.Initiator == initiator {
			h.Transport, named, ofTargets = transport, true, ""
		}
	}
	attached := false
	for i := range s.Targets {
		if t := &s.Targets[i]; t.Host == initiator {
			t.Transport, attached = ofTargets, true
		}
	}
	if !named && !attached {
		return NotFound(`there is no host %s: name it with "isergate host add"`, initiator).Because(api.ReasonHostNotFound)
	}
	return nil
}

// StateTransport stores the transport of an attachment at a host's target, and at the host's other
// targets of that scope. It reports whether that has changed anything.
func StateTransport(s *catalog.State, at *catalog.Target, transport string) (changed bool) {
	if transport == "" || Require(s, Transports) != nil || NamedTransport(s, at.Host) != "" {
		return false
	}
	if transport == api.NoTransport {
		transport = ""
	}
	for i := range s.Targets {
		if t := &s.Targets[i]; t.Host == at.Host && t.Scope == at.Scope && t.Transport != transport {
			t.Transport, changed = transport, true
		}
	}
	return changed
}
