package api

import (
	"context"
	"net/http"
	"net/url"
)

// StepService is implemented by a Service that can say what hosts must do when their disks change.
type StepService interface {
	// HostSteps returns the steps for one of the Change constants, in their order. The disk is VOLUME or
	// VOLUME@SNAPSHOT. An empty host stands for all of the disk's hosts; ChangeDetach needs one.
	// The steps contain no secret. Hosts that a driver manages have none.
	HostSteps(ctx context.Context, disk, change, host string) ([]HostStep, error)
}

// The changes of a disk after which its hosts have work to do. ChangeRelease comes before a revert: it
// has no steps unless RevertVolume.Released applies to all of the volume's hosts.
const (
	ChangeCreate  = "create"
	ChangeClone   = "clone"
	ChangeAttach  = "attach"
	ChangeResize  = "resize"
	ChangeRelease = "release"
	ChangeRevert  = "revert"
	ChangeDetach  = "detach"
)

// HostStep is one thing to do for a host.
type HostStep struct {
	Host string `json:"host,omitempty"` // its name; empty for the hosts that have none
	Text string `json:"text"`           // whole sentences, which also say where the commands run
	// Commands are lines for a shell or for QEMU's monitor. A step may have none.
	Commands string `json:"commands,omitempty"`
	// OnHost means that the commands run on the host. Otherwise they run where the isergate command works.
	OnHost bool `json:"on_host,omitempty"`
	// ConnectKind is set if the commands pass the result of ConnectHost for this kind to the host.
	ConnectKind string `json:"connect_kind,omitempty"`
	// Unverifiable marks a step of ChangeRelease whose result the gateway cannot see, so the revert needs Released.
	Unverifiable bool `json:"unverifiable,omitempty"`
	// XML is the disk's definition that the commands give to libvirt.
	XML string `json:"xml,omitempty"`
}

// HostSteps implements StepService.
func (c *Client) HostSteps(ctx context.Context, disk, change, host string) ([]HostStep, error) {
	query := url.Values{"change": {change}, "host": {host}}
	return call[[]HostStep](ctx, c, http.MethodGet, volumePath(disk)+"/steps?"+query.Encode(), nil)
}

func getHostSteps(s StepService, c request, _ none) ([]HostStep, error) {
	return s.HostSteps(c.ctx, c.args[0], c.args[1], c.args[2])
}
