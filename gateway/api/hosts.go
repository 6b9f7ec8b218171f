package api

import (
	"context"
	"net/http"
	"net/url"
	"strings"
)

// HostService is implemented by a Service that keeps names for initiators. AttachService accepts
// such a name wherever it takes a host, except from a scoped token. Names need format level 6.
type HostService interface {
	// Hosts lists the named hosts, and then the other initiators that have attachments.
	Hosts(ctx context.Context) ([]Host, error)
	// AddHost names an initiator. That gives it no access. Repeating it changes nothing.
	AddHost(ctx context.Context, name string, r AddHost) (Host, error)
	// RemoveHost forgets the name of a host that has no attachments.
	RemoveHost(ctx context.Context, name string) error
	// ConnectHost returns the commands that connect a host to its attached disks. They contain the
	// host's CHAP secret.
	ConnectHost(ctx context.Context, host string, r ConnectHost) (HostScript, error)
}

// HostChanger is implemented by a Service that stores the transports and kinds of hosts. A transport
// needs format level 8, and a kind level 9.
type HostChanger interface {
	// ChangeHost sets the transport of a host that has a name or attachments, or the kind of one that
	// has a name. The host's sessions stay as they are.
	ChangeHost(ctx context.Context, host string, r ChangeHost) (Host, error)
}

// ChangeHost gives a host's new settings. An empty one stays as it is.
type ChangeHost struct {
	Transport string `json:"transport"`      // tcp, iser or NoTransport
	Kind      string `json:"kind,omitempty"` // one of HostKinds, or NoKind
}

// HostKinds returns the kinds that a named host can have. The first is the default. A host of the kind
// libvirt-multipath logs in like the default one, and gives its disks to guests. On those of the kinds
// libvirt and qemu, each guest's QEMU logs in.
func HostKinds() []string {
	return []string{"multipath", "libvirt-multipath", "libvirt", "qemu", "linux", "esxi", "windows"}
}

// NoKind is the ChangeHost.Kind that removes the stated one.
const NoKind = "none"

// NoTransport is the ChangeHost.Transport that removes the stated one.
const NoTransport = "none"

// Host is an initiator that has a name or attachments.
type Host struct {
	Name      string   `json:"name,omitempty"`
	Initiator string   `json:"initiator"`
	Volumes   []string `json:"volumes"`  // attached, each as VOLUME or VOLUME@SNAPSHOT
	Sessions  int      `json:"sessions"` // on the nodes that answer
	// Paths has an entry for each server. It is empty for a host without disks.
	Paths []HostPath `json:"paths,omitempty"`
	Load  HostLoad   `json:"load,omitzero"` // of all its sessions
	// Transport is the one that the host is meant to use: tcp or iser. It is empty if none is stated.
	Transport string `json:"transport,omitempty"`
	// Kind is one of HostKinds. It is empty if none is stated, and the host's steps then follow ConnectedAs.
	Kind string `json:"kind,omitempty"`
	// ConnectedAs is the kind of the commands that ConnectHost last returned, unless that was the default.
	ConnectedAs string `json:"connected_as,omitempty"`
}

// AddHost gives the initiator of a host.
type AddHost struct {
	Initiator string `json:"initiator"`
	// Rename replaces the name that the initiator has. Without it, a second name is refused,
	// because that usually means that two cloned machines share an initiator name.
	Rename bool `json:"rename,omitempty"`
	// Transport is tcp or iser, and needs format level 8. If it is empty, the host keeps its own. A
	// repetition with another transport is refused.
	Transport string `json:"transport,omitempty"`
	// Kind is one of HostKinds, and needs format level 9. It follows the rules of Transport.
	Kind string `json:"kind,omitempty"`
}

// ConnectHost asks for a HostScript.
type ConnectHost struct {
	// Kind is one of ConnectKinds or HostKinds. The default is the host's stated kind, or else
	// multipath, which is a complete script for Linux.
	Kind string `json:"kind,omitempty"`
	// Transport is tcp or iser. From format level 8, it is stored as the host's transport. If it is
	// empty, the commands are for the stored one.
	Transport string `json:"transport,omitempty"`
	// Volume asks only for what a hypervisor's guest needs to use this disk: libvirt's XML, or QEMU's options.
	Volume string `json:"volume,omitempty"`
	// Device is the name of that disk in the XML. The default is vda.
	Device string `json:"device,omitempty"`
}

// HostScript is what to run on a host.
type HostScript struct {
	Kind string `json:"kind"`
	Text string `json:"text"` // contains the CHAP secret
	// Warning says why the commands or the stored transport may not be what the caller expects.
	Warning string `json:"warning,omitempty"`
}

// ExportedHost is the name of an initiator.
type ExportedHost struct {
	Name      string `json:"name"`
	Initiator string `json:"initiator"`
	Transport string `json:"transport,omitempty"`
	Kind      string `json:"kind,omitempty"`
}

// TransportName returns the spelling of a transport in a sentence: iSER or TCP.
func TransportName(transport string) string {
	if transport == "iser" {
		return "iSER"
	}
	return strings.ToUpper(transport)
}

// MultipathDevice returns the path of the disk with that NAA on a Linux host with multipath.
func MultipathDevice(naa string) string { return "/dev/disk/by-id/dm-uuid-mpath-3" + naa }

func hostPath(host string) string { return "/v1/hosts/" + url.PathEscape(host) }

// Hosts implements HostService.
func (c *Client) Hosts(ctx context.Context) ([]Host, error) {
	return call[[]Host](ctx, c, http.MethodGet, "/v1/hosts", nil)
}

// AddHost implements HostService.
func (c *Client) AddHost(ctx context.Context, name string, r AddHost) (Host, error) {
	return call[Host](ctx, c, http.MethodPut, hostPath(name), r)
}

// ChangeHost implements HostChanger.
func (c *Client) ChangeHost(ctx context.Context, host string, r ChangeHost) (Host, error) {
	return call[Host](ctx, c, http.MethodPatch, hostPath(host), r)
}

// RemoveHost implements HostService.
func (c *Client) RemoveHost(ctx context.Context, name string) error {
	return only(call[none](ctx, c, http.MethodDelete, hostPath(name), nil))
}

// ConnectHost implements HostService.
func (c *Client) ConnectHost(ctx context.Context, host string, r ConnectHost) (HostScript, error) {
	return call[HostScript](ctx, c, http.MethodPost, hostPath(host)+"/connect", r)
}
