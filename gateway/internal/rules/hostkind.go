package rules

import (
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
)

// CheckKind validates a host's kind, which may be empty, and returns it in lower case.
func CheckKind(kind string) (string, error) {
	if lower := strings.ToLower(kind); lower == "" || slices.Contains(api.HostKinds(), lower) {
		return lower, nil
	}
	return "", Invalid("unknown kind of host %.40q: use one of %s", kind, strings.Join(api.HostKinds(), ", "))
}

// NamedHost returns the host of an initiator, or nil if that has no name. The pointer is into s.
func NamedHost(s *catalog.State, initiator string) *catalog.Host {
	return s.Host(s.HostName(initiator))
}

// SetKind stores an administrator's choice. An empty kind removes it.
func SetKind(s *catalog.State, initiator, kind string) error {
	if err := Require(s, HostKinds); err != nil {
		return err
	}
	if s.HostName(initiator) == "" {
		return NotFound(`only a host with a name has a kind: run "isergate host add NAME %s"`, initiator).Because(api.ReasonHostNotFound)
	}
	for i := range s.Hosts {
		if h := &s.Hosts[i]; h.Initiator == initiator {
			h.Kind, h.ConnectedAs = kind, ""
		}
	}
	return nil
}

// CheckKindHasTransport refuses a host that is meant to use iSER, but whose kind has only TCP.
func CheckKindHasTransport(s *catalog.State, initiator string) error {
	h := NamedHost(s, initiator)
	if h == nil || h.Transport != config.TransportISER {
		return nil
	}
	switch h.Kind {
	case "libvirt", "qemu":
		return Invalid("a host of the kind %s uses TCP: use --transport tcp, or --kind libvirt-multipath for iSER", h.Kind)
	case "linux", "windows":
		return Invalid("a host of the kind %s uses TCP: use --transport tcp, or another kind", h.Kind)
	}
	return nil
}

// IsReleasable reports whether a target's host may stay logged in through a revert of one of its
// disks. Such a host has a name and no driver, so its steps replace the disk's old devices.
func IsReleasable(s *catalog.State, t *catalog.Target) bool {
	return t.Host != "" && t.Scope == "" && s.HostName(t.Host) != ""
}
