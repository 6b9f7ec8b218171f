package api

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// OverviewService is implemented by a Service that can describe its whole cluster. A standalone
// node is a cluster of one. The calls succeed without quorum and with nodes down.
type OverviewService interface {
	// Overview may return a result that is a few seconds old. Callers must not modify it.
	Overview(ctx context.Context) (Overview, error)
	// Report returns this node's part of the Overview.
	Report(ctx context.Context) (Report, error)
	// Capacity returns the space of this node.
	Capacity(ctx context.Context) (Capacity, error)
	// ClusterSessions is Sessions for all nodes.
	ClusterSessions(ctx context.Context) (Gathered[Session], error)
	// ClusterEvents is Events for all nodes.
	ClusterEvents(ctx context.Context, volume string) (Gathered[Event], error)
	// Operations lists the long-running work of all nodes.
	Operations(ctx context.Context) (Gathered[Operation], error)
}

// Gathered is a list collected from all nodes.
type Gathered[T any] struct {
	Items       []T               `json:"items"`
	Unreachable []UnreachableNode `json:"unreachable"` // their items are missing
}

// UnreachableNode is a node that did not answer.
type UnreachableNode struct {
	Node  string `json:"node"`
	Error string `json:"error"`
}

// Overview is the state of a cluster.
type Overview struct {
	Time       time.Time       `json:"time"`
	Member     bool            `json:"member"`           // false on a standalone node
	Health     string          `json:"health,omitempty"` // as in Cluster
	Nodes      []NodeOverview  `json:"nodes"`
	Volumes    []VolumeSummary `json:"volumes"` // sorted by name
	Events     []Event         `json:"events"`  // the latest StatusEvents, newest last
	Operations []Operation     `json:"operations"`
	// Incomplete means that the node has had no quorum since it started, or is no longer a member.
	// Nodes and Volumes may then be outdated or empty.
	Incomplete bool `json:"incomplete,omitempty"`
	// Removed lists the UUIDs of volumes that are gone, in an "update" event of the stream.
	Removed []string `json:"removed,omitempty"`
	// Survives is as in Cluster.
	Survives *ClusterSurvival `json:"survives,omitempty"`

	Verdict       Severity       `json:"verdict"`        // as in Health
	Problems      []Problem      `json:"problems"`       // as in Health
	Buckets       []BucketUse    `json:"buckets"`        // the views of all nodes combined, without volume names
	RefusedLogins []RefusedLogin `json:"refused_logins"` // oldest first
	Silences      []Silence      `json:"silences,omitempty"`
	Reach         []BucketReach  `json:"reach,omitempty"` // as in Health
	Trash         *TrashSummary  `json:"trash,omitempty"` // States is by this node's view; Volumes includes the entries
}

// NodeOverview is one node of an Overview.
type NodeOverview struct {
	ClusterNode
	Reachable bool      `json:"reachable"`
	Error     string    `json:"error,omitempty"`    // why it is unreachable
	Status    *Status   `json:"status,omitempty"`   // without events and the volume names of buckets
	Capacity  *Capacity `json:"capacity,omitempty"` // nil also for a node that is not upgraded yet

	Resources *Resources `json:"resources,omitempty"` // as in Report
}

// VolumeSummary is the part of a Volume that a list needs. It does not change while the volume is
// idle.
type VolumeSummary struct {
	Name      string    `json:"name"`
	UUID      string    `json:"uuid"`
	SizeBytes int64     `json:"size_bytes"`
	Policy    Policy    `json:"policy"`
	Labels    Labels    `json:"labels,omitempty"`
	Mappings  []Mapping `json:"mappings"`
	Owner     string    `json:"owner,omitempty"`
	// Stale means that the owner did not report. The fields below are then another node's view,
	// and ContractMet is false.
	Stale            bool       `json:"stale,omitempty"`
	State            string     `json:"state"`
	Reason           string     `json:"reason,omitempty"`
	ContractMet      bool       `json:"contract_met"`
	Replicas         int        `json:"replicas"` // 0 on a standalone node
	ReplicasInSync   int        `json:"replicas_in_sync"`
	DirtyBytes       int64      `json:"dirty_bytes"`
	DirtyBudgetBytes int64      `json:"dirty_budget_bytes"`
	ObjectBytes      int64      `json:"object_bytes"`
	RPOSeconds       float64    `json:"rpo_seconds"`
	FullInSeconds    *float64   `json:"full_in_seconds,omitempty"`
	WritersSlowed    bool       `json:"writers_slowed,omitempty"`
	SlowedSince      *time.Time `json:"slowed_since,omitempty"`
	LastObjectError  string     `json:"last_object_error,omitempty"`
	BucketDamage     string     `json:"bucket_damage,omitempty"`
	DamagedSnapshots int        `json:"damaged_snapshots,omitempty"`
	NearLimit        string     `json:"near_limit,omitempty"` // see VolumeSnapshots
	HistoryGaps      int        `json:"history_gaps,omitempty"`
	DestageFailing   *time.Time `json:"destage_failing_since,omitempty"`
	BucketDownSince  *time.Time `json:"bucket_down_since,omitempty"`

	RecoveryPoint RecoveryPoint  `json:"recovery_point,omitzero"`
	Mirrors       []VolumeMirror `json:"mirrors,omitempty"`

	// Lacks is Volume.Lacks, and in an Overview also SafeguardSchedule. It is empty for a deleted volume.
	Lacks []string `json:"lacks,omitempty"`

	Load Load `json:"load,omitzero"`
	// StoredBytes is VolumeStorage.StoredBytes, or ObjectBytes until that has been measured.
	StoredBytes int64 `json:"stored_bytes"`
	Protected   bool  `json:"protected,omitempty"`
	Trashed     bool  `json:"trashed,omitempty"` // see Volume.Trash

	BucketFullSince *time.Time `json:"bucket_full_since,omitempty"`
	DestageStalled  bool       `json:"destage_stalled,omitempty"`
	PinError        string     `json:"pin_error,omitempty"`
	// UploadWaitSeconds is how long the volume has had dirty data without completing an upload.
	UploadWaitSeconds float64 `json:"upload_wait_seconds,omitempty"`

	Health   VolumeHealth `json:"health,omitzero"`
	Survives Survival     `json:"survives,omitzero"`

	// ReplicasLagging counts the replicas with Replica.Lagging. ReplicasInSync may still include them.
	ReplicasLagging int `json:"replicas_lagging,omitempty"`
}

// Report is one node's part of an Overview.
type Report struct {
	Status     Status          `json:"status"`
	Capacity   *Capacity       `json:"capacity,omitempty"`
	Volumes    []VolumeSummary `json:"volumes"` // those that it owns
	Operations []Operation     `json:"operations"`

	RefusedLogins []RefusedLogin `json:"refused_logins,omitempty"`
	Conditions    *Conditions    `json:"conditions,omitempty"` // nil from an older release
	Logins        *Logins        `json:"logins,omitempty"`     // nil from an older release
	Resources     *Resources     `json:"resources,omitempty"`  // nil from an older release, and while a disk hangs
}

// Capacity gives the limits of the catalogue and the cache space of one node. Volumes are thin, and
// a bucket has no fixed size.
type Capacity struct {
	Volumes            int   `json:"volumes"`
	MaxVolumes         int   `json:"max_volumes"`
	MinVolumeBytes     int64 `json:"min_volume_bytes"`
	MaxVolumeBytes     int64 `json:"max_volume_bytes"`
	ProvisionedBytes   int64 `json:"provisioned_bytes"` // the sizes of all volumes in the cluster
	JournalBytes       int64 `json:"journal_bytes"`
	DirtyBytes         int64 `json:"dirty_bytes"`
	ReadCacheBytes     int64 `json:"read_cache_bytes"`
	ReadCacheUsedBytes int64 `json:"read_cache_used_bytes"`

	// A scoped token sees only its own volumes above, and no cache. These are set if it has a quota.
	QuotaBytes     int64  `json:"quota_bytes,omitempty"`
	AvailableBytes *int64 `json:"available_bytes,omitempty"`
}

// Operation is the progress of long-running work. It stays listed for a minute after it ends.
type Operation struct {
	ID         string     `json:"id"`
	Kind       string     `json:"kind"` // such as restore or prefetch; README.md lists them
	Node       string     `json:"node"`
	Volume     string     `json:"volume,omitempty"`
	VolumeUUID string     `json:"volume_uuid,omitempty"`
	State      string     `json:"state"`           // running, done or failed
	Phase      string     `json:"phase,omitempty"` // Done and Total then describe this phase
	Done       int64      `json:"done"`
	Total      int64      `json:"total"` // 0: unknown
	Unit       string     `json:"unit"`  // bytes or volumes
	Started    *time.Time `json:"started,omitempty"`
	Finished   *time.Time `json:"finished,omitempty"`
	Error      string     `json:"error,omitempty"`
}

// Overview implements OverviewService.
func (c *Client) Overview(ctx context.Context) (Overview, error) {
	return call[Overview](ctx, c, http.MethodGet, "/v1/overview", nil)
}

// Report implements OverviewService.
func (c *Client) Report(ctx context.Context) (Report, error) {
	return call[Report](ctx, c, http.MethodGet, "/v1/report", nil)
}

// Capacity implements OverviewService.
func (c *Client) Capacity(ctx context.Context) (Capacity, error) {
	return call[Capacity](ctx, c, http.MethodGet, "/v1/capacity", nil)
}

// ClusterSessions implements OverviewService.
func (c *Client) ClusterSessions(ctx context.Context) (Gathered[Session], error) {
	return call[Gathered[Session]](ctx, c, http.MethodGet, "/v1/cluster/sessions", nil)
}

// ClusterEvents implements OverviewService.
func (c *Client) ClusterEvents(ctx context.Context, volume string) (Gathered[Event], error) {
	return call[Gathered[Event]](ctx, c, http.MethodGet, "/v1/cluster/events?volume="+url.QueryEscape(volume), nil)
}

// Operations implements OverviewService.
func (c *Client) Operations(ctx context.Context) (Gathered[Operation], error) {
	return call[Gathered[Operation]](ctx, c, http.MethodGet, "/v1/operations", nil)
}
