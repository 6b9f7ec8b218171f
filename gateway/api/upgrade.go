package api

import (
	"context"
	"net/http"
)

// UpgradeService is implemented by a Service that has a format level.
type UpgradeService interface {
	Upgrade(ctx context.Context) (Upgrade, error)
	// FinalizeUpgrade raises the format level, which rules out a downgrade. It may be repeated.
	FinalizeUpgrade(ctx context.Context) (Upgrade, error)
}

// Upgrade describes the format level of a standalone node or a cluster.
type Upgrade struct {
	Level     int           `json:"level"`     // in force
	Supported int           `json:"supported"` // by the node that answers
	Finalized bool          `json:"finalized"`
	Ready     bool          `json:"ready"` // every node supports that level
	Nodes     []UpgradeNode `json:"nodes"`
}

// UpgradeNode is the level that one node supported when it last ran.
type UpgradeNode struct {
	ID        string `json:"id"`
	Address   string `json:"address,omitempty"` // in a cluster
	Online    bool   `json:"online"`
	Supported int    `json:"supported"`
}

// Upgrade implements UpgradeService.
func (c *Client) Upgrade(ctx context.Context) (Upgrade, error) {
	return call[Upgrade](ctx, c, http.MethodGet, "/v1/upgrade", nil)
}

// FinalizeUpgrade implements UpgradeService.
func (c *Client) FinalizeUpgrade(ctx context.Context) (Upgrade, error) {
	return call[Upgrade](ctx, c, http.MethodPost, "/v1/upgrade/finalize", nil)
}
