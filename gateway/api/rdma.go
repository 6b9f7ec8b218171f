package api

import (
	"cmp"
	"fmt"
)

// RDMALink is one address of a portal on an RDMA adapter.
type RDMALink struct {
	Address string `json:"address"`
	Device  string `json:"device,omitempty"` // empty if the adapter could not be opened
	Port    int    `json:"port,omitempty"`
	Link    string `json:"link,omitempty"` // RoCE, InfiniBand or iWARP
	Rate    string `json:"rate,omitempty"`
	Active  bool   `json:"active"`          // the link is up
	Error   string `json:"error,omitempty"` // why the adapter does not serve the address
	// On RoCE, MTU is that of the address's interface, and RoCEVersions are those that the port accepts.
	MTU          int    `json:"mtu,omitempty"`
	RoCEVersions string `json:"roce_versions,omitempty"` // "v1", "v2" or "v1 v2"
}

// String describes the link in one line.
func (l RDMALink) String() string {
	text, state := l.Address, "link down"
	if l.Device != "" {
		text += fmt.Sprintf(" on %s/%d (verbs, %s)", l.Device, l.Port, l.Link)
	}
	if l.Active {
		state = "up, " + l.Rate
	}
	return text + ": " + cmp.Or(l.Error, state)
}
