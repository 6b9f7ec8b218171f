package api

import (
	"context"
	"net/http"
)

// VolumeEncoding says how a volume's objects are written.
type VolumeEncoding struct {
	Compress  bool   `json:"compress"`
	Encrypted bool   `json:"encrypted"`
	MasterKey string `json:"master_key,omitempty"` // ID of the key that wraps its data key
	// KeyMissing means that the node lacks that key. The volume is locked, or will be after a restart.
	KeyMissing bool `json:"key_missing,omitempty"`
}

// KeyService is implemented by a Service that encrypts volumes. It exposes only the IDs of keys.
type KeyService interface {
	// Keys reports which master keys each node has, and which ones the volumes in the buckets need.
	Keys(ctx context.Context) (Keys, error)
	// RotateKeys has every node read its master keys again, and wraps the data key of each listed
	// volume with the first one. It may be repeated.
	RotateKeys(ctx context.Context) (Keys, error)

	// The steps of these, on one node.
	NodeKeys(ctx context.Context) ([]string, error)
	ReloadNodeKeys(ctx context.Context) ([]string, error)
	RewrapVolume(ctx context.Context, name string) error
}

// Keys describes the use of master keys.
type Keys struct {
	Nodes   []NodeKeys   `json:"nodes"`
	Volumes []VolumeKey  `json:"volumes"`
	Mirrors []MirrorKeys `json:"mirrors,omitempty"`
}

// MirrorKeys names the master keys that a restore from a mirror needs, as read from that mirror.
type MirrorKeys struct {
	Name    string      `json:"name"`
	Volumes []VolumeKey `json:"volumes"`
	Error   string      `json:"error,omitempty"` // the mirror is unreadable, and may need any earlier key
}

// NodeKeys are the IDs of one node's master keys. The first one wraps.
type NodeKeys struct {
	Node  string   `json:"node"`
	Keys  []string `json:"keys"`
	Error string   `json:"error,omitempty"`
}

// VolumeKey names the master key that an encrypted volume needs.
type VolumeKey struct {
	UUID      string `json:"uuid"`
	Name      string `json:"name"`              // empty if it is only in the bucket: deleted, or another site's
	MasterKey string `json:"master_key"`        // empty if the bucket has no readable wrapped key
	Trashed   bool   `json:"trashed,omitempty"` // see Volume.Trash
}

// Keys implements KeyService.
func (c *Client) Keys(ctx context.Context) (Keys, error) {
	return call[Keys](ctx, c, http.MethodGet, "/v1/keys", nil)
}

// RotateKeys implements KeyService.
func (c *Client) RotateKeys(ctx context.Context) (Keys, error) {
	return call[Keys](ctx, c, http.MethodPost, "/v1/keys/rotate", nil)
}

// NodeKeys implements KeyService.
func (c *Client) NodeKeys(ctx context.Context) ([]string, error) {
	return call[[]string](ctx, c, http.MethodGet, "/v1/keys/node", nil)
}

// ReloadNodeKeys implements KeyService.
func (c *Client) ReloadNodeKeys(ctx context.Context) ([]string, error) {
	return call[[]string](ctx, c, http.MethodPost, "/v1/keys/node", nil)
}

// RewrapVolume implements KeyService.
func (c *Client) RewrapVolume(ctx context.Context, name string) error {
	_, err := call[struct{}](ctx, c, http.MethodPost, volumePath(name)+"/rewrap", nil)
	return err
}
