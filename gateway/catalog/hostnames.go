package catalog

import (
	"fmt"
	"slices"

	"github.com/isergate/isergate/cluster/meta"
)

// MaxHosts bounds the number of named hosts.
const MaxHosts = 1024

// Host is the name of an initiator. It grants nothing, and needs format level 6.
type Host struct {
	Name      string `json:"name"`
	Initiator string `json:"initiator"`
	// Transport is the one that the host is meant to use, or empty. It needs format level 8.
	Transport string `json:"transport,omitempty"`
	// Kind is the one that an administrator has stated. Without one, ConnectedAs is the kind of the
	// commands that were last printed for the host, unless that was the default. Both need format level 9.
	Kind        string `json:"kind,omitempty"`
	ConnectedAs string `json:"connected_as,omitempty"`
}

// CheckHostName validates a host's name. No valid name is also an initiator name.
func CheckHostName(name string) error {
	if !volumeName.MatchString(name) {
		return fmt.Errorf("invalid host name %.80q: use 1 to 64 letters, digits, dots, underscores and dashes, the first a letter or digit", name)
	}
	if _, err := CheckInitiatorName(name); err == nil {
		return fmt.Errorf("invalid host name %q: it must not look like an initiator name", name)
	}
	return nil
}

// Host returns the host of that name, or nil. The pointer is into s.
func (s *State) Host(name string) *Host {
	return firstMatch(s.Hosts, func(h *Host) bool { return h.Name == name })
}

// HostName returns the name of an initiator, or "".
func (s *State) HostName(initiator string) string {
	if h := firstMatch(s.Hosts, func(h *Host) bool { return h.Initiator == initiator }); h != nil {
		return h.Name
	}
	return ""
}

// SetHost adds a host, in place of any that has its name or its initiator.
func (s *State) SetHost(h Host) {
	s.Hosts = append(slices.DeleteFunc(s.Hosts, func(o Host) bool { return o.Name == h.Name || o.Initiator == h.Initiator }), h)
}

func (s *State) hasTransports() bool {
	return slices.ContainsFunc(s.Hosts, func(h Host) bool { return h.Transport != "" }) ||
		slices.ContainsFunc(s.Targets, func(t Target) bool { return t.Transport != "" })
}

func (s *State) hasHostKinds() bool {
	return slices.ContainsFunc(s.Hosts, func(h Host) bool { return h.Kind != "" || h.ConnectedAs != "" })
}

// storableHost returns a host without the fields that the format level cannot store.
func (s *State) storableHost(h Host) Host {
	if s.Level < meta.LevelFormat9 {
		h.Kind, h.ConnectedAs = "", ""
	}
	h.Transport = s.storable(h.Transport)
	return h
}

// storable returns a transport, or "" if the format level cannot store one.
func (s *State) storable(transport string) string {
	if s.Level < meta.LevelFormat8 {
		return ""
	}
	return transport
}

// A cluster keeps each host in a setting. A name therefore never has two initiators, but concurrent
// requests at two nodes can give an initiator two names. Both work, and the first is shown.
var hostList = settingList[Host, string]{
	prefix: "host/", key: func(h *Host) string { return h.Name }, equal: func(a, b *Host) bool { return *a == *b },
}
