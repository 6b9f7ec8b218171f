package frontend

import (
	"errors"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/network"
	"github.com/isergate/isergate/iser/portal"
	"github.com/isergate/isergate/iser/verbs"
)

// Faults returns what keeps hosts from using this node now.
func (f *Frontend) Faults() (faults []api.Fault) {
	if f.Stopping() {
		return nil
	}
	f.mu.RLock()
	listeners := f.listeners
	f.mu.RUnlock()
	for i, l := range listeners {
		if p := f.portals.list[i]; network.Missing(p.Listen) {
			faults = append(faults, api.Fault{Type: "portal_address_missing", Text: "no interface has the address of portal " + p.Listen})
		} else {
			faults = append(faults, rdmaFaults(p, l.Bindings())...)
		}
	}
	return slices.Concat(faults, f.duplicates.faults(), f.registrationFaults())
}

// rdmaFaults reports the adapters of a portal that should serve hosts and cannot.
func rdmaFaults(p api.Portal, bindings []portal.Binding) (faults []api.Fault) {
	report := func(address string, cause error) {
		faults = append(faults, api.Fault{Type: "rdma_unavailable", Text: fmt.Sprintf("portal %s: %v", address, cause)})
	}
	required := p.Provider == config.ProviderVerbs
	if required && len(bindings) == 0 {
		report(p.Listen, verbs.ErrNoDevice)
	}
	for _, b := range bindings {
		switch {
		case notSetUp(b) && !required:
		case b.Err != nil:
			report(b.Address.String(), b.Err)
		case !b.Link.Active:
			report(b.Address.String(), fmt.Errorf("the link of %s/%d is down", b.Link.Device, b.Link.Port))
		}
	}
	return faults
}

// notSetUp reports whether nobody has prepared the node for a binding's adapter: the gateway has never
// opened it, or leaves its port to TCP. Many network cards support RDMA on machines that need only TCP.
func notSetUp(b portal.Binding) bool {
	neverOpened := b.Err != nil && b.Link.Device == ""
	return neverOpened || errors.Is(b.Err, portal.ErrSharedPort)
}
