package api

import (
	"context"
	"net/http"
	"net/url"
)

// AttachService is implemented by a Service that manages a target, an ACL entry and LUN numbers for
// each host. A host is an initiator name, or a name from HostService. A volume
// may be given as VOLUME@SNAPSHOT.
type AttachService interface {
	// AttachVolume gives a host access to a volume. Repeating it returns the same attachment.
	AttachVolume(ctx context.Context, volume, host string, r AttachVolume) (Attachment, error)
	// DetachVolume ends a host's access, with or without its cooperation. When it returns nil, no
	// command of that host can change the volume any more. It succeeds if nothing is attached.
	DetachVolume(ctx context.Context, volume, host string) (Detached, error)
	// DetachAll is DetachVolume for all hosts.
	DetachAll(ctx context.Context, volume string) (Detached, error)
	// Attachments lists attachments, without portals and secrets. An empty argument matches all.
	Attachments(ctx context.Context, volume, host string) ([]Attachment, error)
	// FenceVolume is each node's part of a detach. It applies all committed changes, and ends the
	// commands of hosts to which the volume is no longer attached.
	FenceVolume(ctx context.Context, volume string) error
}

// AttachVolume says how a volume is attached.
type AttachVolume struct {
	// Exclusive requires that the volume has no other LUN, and refuses others until the detach.
	Exclusive bool `json:"exclusive,omitempty"`
	ReadOnly  bool `json:"read_only,omitempty"` // a snapshot always is
	// LUN chooses the number. By default it is the one that the disk has at other hosts, if this host has
	// never used it, and otherwise the one that has been free for longest.
	LUN *int `json:"lun,omitempty"`
	// Transport states the one that the host is meant to use: tcp or iser, or none to withdraw that. It has no
	// effect below format level 8, if no portal serves it, or if an administrator has stated one for the host's name.
	Transport string `json:"transport,omitempty"`
}

// Attachment is what a host needs to find and use a disk.
type Attachment struct {
	Volume     string `json:"volume"`
	VolumeUUID string `json:"volume_uuid"`
	Snapshot   string `json:"snapshot,omitempty"`
	Host       string `json:"host"`
	HostName   string `json:"host_name,omitempty"` // see HostService
	Target     string `json:"target"`
	LUN        uint16 `json:"lun"` // at most 255
	NAA        string `json:"naa"` // as in Volume
	SizeBytes  int64  `json:"size_bytes"`
	BlockSize  int32  `json:"block_size"`
	Exclusive  bool   `json:"exclusive"`
	ReadOnly   bool   `json:"read_only"`

	// Only AttachVolume returns these.
	Portals []Path       `json:"portals,omitempty"`
	CHAP    *Credentials `json:"chap,omitempty"`
	// FormerLUN is the number that the disk did not get back, because a running guest may have it open.
	FormerLUN *uint16 `json:"former_lun,omitempty"`
}

// Path is a portal through which a host reaches a target.
type Path struct {
	Address    string   `json:"address"`    // HOST:PORT
	Transports []string `json:"transports"` // iser, tcp or both
	Node       string   `json:"node"`
	Online     bool     `json:"online"`
	// Fabrics are those over which the portal serves iSER: RoCE, InfiniBand or iWARP. A host needs an
	// adapter for one of them. Nil means unknown.
	Fabrics []string `json:"fabrics,omitzero"`
	// MTU and RoCEVersions are those of the portal's RoCE port, if it is known. A host must match both.
	MTU          int    `json:"mtu,omitempty"`
	RoCEVersions string `json:"roce_versions,omitempty"` // "v1", "v2" or "v1 v2"
}

// Credentials are what a host logs in with.
type Credentials struct {
	User         string `json:"user"`
	Secret       string `json:"secret"`
	MutualUser   string `json:"mutual_user,omitempty"`
	MutualSecret string `json:"mutual_secret,omitempty"`
}

// Detached lists the attachments that a call removed.
type Detached struct {
	Removed []Attachment `json:"removed,omitempty"`
}

func attachmentPath(volume, host string) string {
	return volumePath(volume) + "/attachments/" + url.PathEscape(host)
}

// AttachVolume implements AttachService.
func (c *Client) AttachVolume(ctx context.Context, volume, host string, r AttachVolume) (Attachment, error) {
	return call[Attachment](ctx, c, http.MethodPut, attachmentPath(volume, host), r)
}

func attachVolume(s AttachService, c request, in AttachVolume) (Attachment, error) {
	return s.AttachVolume(c.ctx, c.args[0], c.args[1], in)
}

// DetachVolume implements AttachService.
func (c *Client) DetachVolume(ctx context.Context, volume, host string) (Detached, error) {
	return call[Detached](ctx, c, http.MethodDelete, attachmentPath(volume, host), nil)
}

// DetachAll implements AttachService.
func (c *Client) DetachAll(ctx context.Context, volume string) (Detached, error) {
	return call[Detached](ctx, c, http.MethodPost, volumePath(volume)+"/detach-all", nil)
}

// Attachments implements AttachService.
func (c *Client) Attachments(ctx context.Context, volume, host string) ([]Attachment, error) {
	return call[[]Attachment](ctx, c, http.MethodGet, "/v1/attachments?"+url.Values{"volume": {volume}, "host": {host}}.Encode(), nil)
}

// FenceVolume implements AttachService.
func (c *Client) FenceVolume(ctx context.Context, volume string) error {
	return only(call[none](ctx, c, http.MethodPost, volumePath(volume)+"/fence", nil))
}
