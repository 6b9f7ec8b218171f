package siteconfig

import (
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// host adds a name with its transport and kind. A name that conflicts is left out, unless the export is
// current: this site's names then date from before its handover.
func (m *merge) host(s *catalog.State, x api.ExportedHost) error {
	h, err := rules.CheckHost(catalog.Host{Name: x.Name, Initiator: x.Initiator, Transport: x.Transport, Kind: x.Kind})
	if err != nil {
		return err
	}
	if has := s.Host(h.Name); has == nil || has.Initiator != h.Initiator {
		if m.partial {
			s.Hosts = slices.DeleteFunc(s.Hosts, func(own catalog.Host) bool { return own.Name == h.Name })
		}
		if err := rules.AddHost(s, catalog.Host{Name: h.Name, Initiator: h.Initiator}, m.partial); err != nil {
			m.warn("the host name %s is left out: %v", h.Name, err)
			return nil
		}
		m.change("host add %s %s", h.Name, h.Initiator)
	}
	if m.takes(s, rules.HostKinds, "kind", h.Name, s.Host(h.Name).Kind, h.Kind) {
		if err := rules.SetKind(s, h.Initiator, h.Kind); err != nil {
			return err
		}
	}
	if !m.takes(s, rules.Transports, "transport", h.Name, s.Host(h.Name).Transport, h.Transport) {
		return nil
	}
	return rules.SetTransport(s, h.Initiator, h.Transport)
}

// targetTransport adds the transport that an attachment has stated.
func (m *merge) targetTransport(s *catalog.State, t *catalog.Target, x api.ExportedTarget) error {
	transport, err := rules.CheckTransport(x.Transport)
	if err != nil {
		return fmt.Errorf("target %s: %w", t.Name, err)
	}
	if t.Host == "" || rules.NamedTransport(s, t.Host) != "" {
		return nil
	}
	if m.takes(s, rules.Transports, "transport", t.Host, t.Transport, transport) {
		t.Transport = transport
	}
	return nil
}

// takes decides whether an exported setting replaces the one that a host has, and notes
// that in the report. An export without one removes none, because its site may be unable to store it.
func (m *merge) takes(s *catalog.State, f rules.Feature, setting, host, has, exported string) bool {
	if exported == "" || exported == has {
		return false
	}
	if has != "" && !m.partial {
		m.warn("host %s keeps the %s %s, which differs from the export", host, setting, has)
		return false
	}
	if err := rules.Require(s, f); err != nil {
		m.warn("the %s %s of host %s is left out: %v", setting, exported, host, err)
		return false
	}
	m.change("host set %s --%s %s", host, setting, exported)
	return true
}

// hostTarget gives a target that an import has created the host and scope of the export.
func (m *merge) hostTarget(s *catalog.State, t *catalog.Target, x api.ExportedTarget) (err error) {
	if x.Host == "" {
		return nil
	}
	if t.Host, err = catalog.CheckInitiatorName(x.Host); err != nil || !catalog.IsHostTarget(t.Name) {
		return rules.Invalid("target %s cannot belong to the host %.230q", t.Name, x.Host)
	}
	t.Scope = x.Scope
	return rules.Require(s, rules.Attachments)
}
