package api

import (
	"context"
	"net/http"
	"net/url"
)

// PlacementService is implemented by a Service that lets operators decide where volumes are served.
type PlacementService interface {
	// MoveVolume makes a node the preferred owner of a volume, and waits until it owns it.
	MoveVolume(ctx context.Context, name string, r MoveVolume) error
	// ReleaseVolume lets the cluster choose a volume's owner again.
	ReleaseVolume(ctx context.Context, name string) error
	// StartMaintenance returns at once. The node can be stopped when its MaintenancePending is empty.
	StartMaintenance(ctx context.Context, node string, r StartMaintenance) error
	// EndMaintenance ends a node's maintenance early.
	EndMaintenance(ctx context.Context, node string) error
}

// MoveVolume is a request.
type MoveVolume struct {
	Node           string  `json:"node"`
	TimeoutSeconds float64 `json:"timeout_seconds,omitempty"` // 0: none. The move continues after it
}

// StartMaintenance is a request.
type StartMaintenance struct {
	DurationSeconds float64 `json:"duration_seconds"` // from now; at most a week
}

// NodeMaintenance is the ClusterNode.Condition of a running node in maintenance.
const NodeMaintenance = "maintenance"

// ClusterSurvival says which further failures leave a quorum, and every volume served.
type ClusterSurvival struct {
	NodeFailures  int      `json:"node_failures"`            // of any nodes at once
	CriticalNodes []string `json:"critical_nodes,omitempty"` // IDs; the loss of one of them stops service
	Zones         []string `json:"zones,omitempty"`          // any one of these may fail; "" is the nodes without a zone
	CriticalZones []string `json:"critical_zones,omitempty"` // the other zones
	Text          string   `json:"text"`
	// HostsAtRisk lists the hosts that have too few paths for the failures above. Text names them too.
	HostsAtRisk []HostAtRisk `json:"hosts_at_risk,omitempty"`
}

// MoveVolume implements PlacementService.
func (c *Client) MoveVolume(ctx context.Context, name string, r MoveVolume) error {
	return only(call[none](ctx, c, http.MethodPut, volumePath(name)+"/owner", r))
}

// ReleaseVolume implements PlacementService.
func (c *Client) ReleaseVolume(ctx context.Context, name string) error {
	return only(call[none](ctx, c, http.MethodDelete, volumePath(name)+"/owner", nil))
}

func maintenancePath(node string) string {
	return "/v1/cluster/nodes/" + url.PathEscape(node) + "/maintenance"
}

// StartMaintenance implements PlacementService.
func (c *Client) StartMaintenance(ctx context.Context, node string, r StartMaintenance) error {
	return only(call[none](ctx, c, http.MethodPut, maintenancePath(node), r))
}

// EndMaintenance implements PlacementService.
func (c *Client) EndMaintenance(ctx context.Context, node string) error {
	return only(call[none](ctx, c, http.MethodDelete, maintenancePath(node), nil))
}
