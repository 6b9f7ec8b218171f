package api

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// ClusterService is the part of a Service that is about the cluster.
type ClusterService interface {
	// Cluster describes the cluster as this node sees it. A node that is in none is its only member.
	Cluster(ctx context.Context) (Cluster, error)
	// InitCluster makes the node the first of a new cluster, which serves what the node has served. The node starts anew within seconds.
	InitCluster(ctx context.Context) error
	// JoinCluster makes the node a member of the cluster that has issued the token. The node must not serve volumes of its own. It starts anew within seconds.
	JoinCluster(ctx context.Context, r JoinCluster) error
	// NewToken returns a token with which a node can join.
	NewToken(ctx context.Context, r NewToken) (Token, error)
	// ChangeNode drains a node, has it take volumes again, or removes it for ever.
	ChangeNode(ctx context.Context, node string, r ChangeNode) error
	// TransferLeadership has a node lead the cluster.
	TransferLeadership(ctx context.Context, node string) error
}

// AuthorityService is implemented by a Service whose cluster has its own certificate authority.
type AuthorityService interface {
	// RotateAuthority starts replacing the authority and every node certificate.
	// Cluster.RotatingAuthority is true until that is complete.
	RotateAuthority(ctx context.Context) error
}

// Cluster describes a cluster.
type Cluster struct {
	Member bool          `json:"member"`           // false: the node serves alone
	Health string        `json:"health,omitempty"` // of the node's part: working, moving, cut off, outdated, stalled, failed, refused or removed
	Error  string        `json:"error,omitempty"`
	Nodes  []ClusterNode `json:"nodes"`

	PeersUnreachable  string     `json:"peers_unreachable,omitempty"`  // as in Status
	CertificateExpiry *time.Time `json:"certificate_expiry,omitempty"` // of this node
	RotatingAuthority bool       `json:"rotating_authority,omitempty"`
	// JoinPending says why the cluster cannot rely on this node yet. It is empty once the node has its
	// share of the votes and replicas.
	JoinPending string `json:"join_pending,omitempty"`
	// Survives is absent while the node's view of the cluster may be stale.
	Survives *ClusterSurvival `json:"survives,omitempty"`
}

// ClusterNode is one node of a cluster.
type ClusterNode struct {
	ID      string   `json:"id"`
	Address string   `json:"address"` // for other nodes
	Zone    string   `json:"zone,omitempty"`
	State   string   `json:"state"` // joining, up or draining
	Self    bool     `json:"self"`  // the node that was asked
	Leader  bool     `json:"leader"`
	Voter   bool     `json:"voter"`
	Alive   bool     `json:"alive"`  // it may serve volumes: its lease has not run out
	Owns    int      `json:"owns"`   // volumes that it serves
	Copies  int      `json:"copies"` // volumes that it holds
	Portals []string `json:"portals"`
	// OwnsTrash and CopiesTrash are how many of Owns and Copies are in the trash.
	OwnsTrash   int `json:"owns_trash,omitempty"`
	CopiesTrash int `json:"copies_trash,omitempty"`
	// LeaseSeconds is the node's cluster.lease, as of its last renewal.
	LeaseSeconds float64 `json:"lease_seconds,omitempty"`
	// DrainPending says why a draining node cannot be switched off yet.
	DrainPending string `json:"drain_pending,omitempty"`
	// Witness marks a node that votes and journals, but serves no host.
	Witness bool `json:"witness,omitempty"`
	// MaintenanceUntil is set during maintenance. MaintenancePending says why the node cannot be stopped yet.
	MaintenanceUntil   *time.Time `json:"maintenance_until,omitempty"`
	MaintenancePending string     `json:"maintenance_pending,omitempty"`

	Name      string     `json:"name"`      // by default the host name; accepted wherever an ID is
	Condition string     `json:"condition"` // up, down, joining, draining, maintenance, no quorum or unknown
	DownSince *time.Time `json:"down_since,omitempty"`

	// Unfit is set while the node serves worse than its peers, which therefore get its volumes.
	Unfit *Unfit `json:"unfit,omitempty"`

	// CutsOff lists the hosts that would lose disks if the node stopped now, by name or else by initiator.
	// Paths through nodes that are down, draining or in maintenance do not count.
	CutsOff []string `json:"cuts_off,omitempty"`
	// PathsPending says why hosts need the node. During maintenance it is also MaintenancePending, once
	// nothing else is.
	PathsPending string `json:"paths_pending,omitempty"`
}

// The values of Unfit.Cause.
const (
	UnfitLinks  = "links"
	UnfitBucket = "bucket"
	UnfitKey    = "key"
	UnfitSpeed  = "speed"
	UnfitDisk   = "disk"
)

// Unfit is the leader's verdict on a node.
type Unfit struct {
	Cause  string `json:"cause"` // links, bucket, key, speed or disk
	Reason string `json:"reason"`
	Name   string `json:"name,omitempty"` // the bucket's URL, the key's ID, or "journal"
}

// JoinCluster is a request.
type JoinCluster struct {
	Token string `json:"token"`
	// Replace names a node that is down. The cluster drains and removes it. It needs format level 6.
	Replace string `json:"replace,omitempty"`
}

// NewToken is a request.
type NewToken struct {
	ValidSeconds float64 `json:"valid_seconds"` // 0: an hour
	Reusable     bool    `json:"reusable"`      // good for any number of nodes until then
	// Keys lets "isergate init --join" fetch the site's settings and keys with the token. Only a node's
	// own socket issues such a token. It works once, by default for 10 minutes and at most for an hour.
	Keys bool `json:"keys,omitempty"`
}

// Token lets a node join. It is a secret.
type Token struct {
	Token   string    `json:"token"`
	Expires time.Time `json:"expires"`
}

// ChangeNode is a request.
type ChangeNode struct {
	State string `json:"state"` // draining, up or gone
}

func nodePath(id string) string { return "/v1/cluster/nodes/" + url.PathEscape(id) }

// Cluster implements Service.
func (c *Client) Cluster(ctx context.Context) (Cluster, error) {
	return call[Cluster](ctx, c, http.MethodGet, "/v1/cluster", nil)
}

// InitCluster implements Service.
func (c *Client) InitCluster(ctx context.Context) error {
	return only(call[struct{}](ctx, c, http.MethodPost, "/v1/cluster/init", nil))
}

// JoinCluster implements Service.
func (c *Client) JoinCluster(ctx context.Context, r JoinCluster) error {
	return only(call[struct{}](ctx, c, http.MethodPost, "/v1/cluster/join", r))
}

// NewToken implements Service.
func (c *Client) NewToken(ctx context.Context, r NewToken) (Token, error) {
	return call[Token](ctx, c, http.MethodPost, "/v1/cluster/tokens", r)
}

// ChangeNode implements Service.
func (c *Client) ChangeNode(ctx context.Context, node string, r ChangeNode) error {
	return only(call[struct{}](ctx, c, http.MethodPatch, nodePath(node), r))
}

// TransferLeadership implements Service.
func (c *Client) TransferLeadership(ctx context.Context, node string) error {
	return only(call[struct{}](ctx, c, http.MethodPost, nodePath(node)+"/lead", nil))
}

// RotateAuthority implements AuthorityService.
func (c *Client) RotateAuthority(ctx context.Context) error {
	return only(call[struct{}](ctx, c, http.MethodPost, "/v1/cluster/authority/rotate", nil))
}
