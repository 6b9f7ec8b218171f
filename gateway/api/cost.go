package api

import (
	"context"
	"net/http"
	"time"
)

// CostService is implemented by a Service that estimates what its buckets cost.
type CostService interface {
	// Cost estimates 30 days at the rates that the nodes have observed.
	Cost(ctx context.Context) (Cost, error)
	// BucketTraffic is this node's traffic by volume. Nodes without a MeterService estimate from it.
	BucketTraffic(ctx context.Context) ([]BucketTraffic, error)
}

// Cost is an estimate for 30 days, in the currency of Prices.
type Cost struct {
	CostAmounts
	Prices Prices `json:"prices"`
	// ObservedSeconds is the shortest observation among the volumes. The longest possible is a week.
	ObservedSeconds float64      `json:"observed_seconds"`
	Volumes         []VolumeCost `json:"volumes"` // the most expensive first
	// Mirrors are summed over the volumes. The amounts above include them.
	Mirrors     []MirrorCost      `json:"mirrors,omitempty"`
	Notes       []string          `json:"notes"`       // limits of this estimate, in words
	Unreachable []UnreachableNode `json:"unreachable"` // nodes whose traffic is missing, or as last reported

	// Jobs divides the amounts by bucket and job, the most expensive first.
	Jobs []JobCost `json:"jobs,omitempty"`
	// Unassigned is the part that belongs to no listed volume and to no mirror.
	Unassigned CostFigures `json:"unassigned,omitzero"`
	// MeteredSince is when the first node began to count JobCost.Metered.
	MeteredSince time.Time `json:"metered_since,omitzero"`
	Budget       float64   `json:"budget,omitempty"` // cost.monthly_budget
	// BudgetedTotal is what Budget is compared with. Unlike Total, it takes an observation of less than
	// a day for a whole day, and omits unmeasured storage.
	BudgetedTotal float64 `json:"budgeted_total,omitempty"`
	// ReadCache is absent from an older release.
	ReadCache *CacheSizing `json:"read_cache,omitempty"`
	// Stores has the terms of each S3 bucket and mirror.
	Stores []StoreTerms `json:"stores,omitempty"`
	// Trash sums those of Volumes that are in the trash.
	Trash *TrashCost `json:"trash,omitempty"`
}

// TrashCost is the trash's part of a Cost, without mirrors.
type TrashCost struct {
	Entries int `json:"entries"`
	CostFigures
}

// StoreTerms says how a bucket is priced.
type StoreTerms struct {
	Bucket string `json:"bucket"`
	Store  string `json:"store"` // as recognized by the endpoint
	Prices Prices `json:"prices"`
	Text   string `json:"text"` // where the prices come from, and what is free
	// Sources are the addresses behind built-in prices.
	Sources []string `json:"sources,omitempty"`
	// AccountAllowance is what the account's free allowance would save if this bucket had all of it.
	// It is not deducted.
	AccountAllowance float64 `json:"account_allowance,omitempty"`
}

// CacheSizing says whether larger read caches would help. It rests on a sample of the last week's reads.
type CacheSizing struct {
	Setting           string  `json:"setting"`                      // the configuration key of the size
	Verdict           string  `json:"verdict"`                      // unknown, sufficient, no_gain or too_small
	Text              string  `json:"text"`                         // the verdict, and what to do
	RecommendedFactor float64 `json:"recommended_factor,omitempty"` // with too_small
	ReadBytes         int64   `json:"read_bytes"`                   // of uploaded data, in ObservedSeconds
	ObservedSeconds   float64 `json:"observed_seconds"`
	// Sizes has the factors 1, 2 and 4, and then RecommendedFactor if that is larger.
	// With the verdict unknown, it has at most the first.
	Sizes []CacheSizeCost `json:"sizes"`
	Notes []string        `json:"notes"` // limits of this estimate, in words
}

// The values of CacheSizing.Verdict.
const (
	CacheUnknown    = "unknown"    // too few reads were recorded, or for too short a time
	CacheSufficient = "sufficient" // misses are rare
	CacheNoGain     = "no_gain"    // four times the size would miss almost as much, and data is rarely read again
	CacheTooSmall   = "too_small"
)

// CacheSizeCost describes the hosts' misses if each node's read cache had Factor times its size.
type CacheSizeCost struct {
	Factor     float64 `json:"factor"`
	CacheBytes int64   `json:"cache_bytes"` // of one node, the smallest if they differ; 0 if unknown
	MissRatio  float64 `json:"miss_ratio"`  // the share of the bytes read that wait for the bucket
	// These are for 30 days, and include read-ahead.
	GetRequests int64   `json:"get_requests"`
	EgressBytes int64   `json:"egress_bytes"`
	Total       float64 `json:"total"`
}

// JobStorage is the JobCost.Job of a bucket's stored bytes.
const JobStorage = "storage"

// JobVersions is the JobCost.Job of a bucket's noncurrent versions.
const JobVersions = "versions"

// CostFigures are amounts, and the quantities behind them.
type CostFigures struct {
	CostAmounts
	StoredBytes int64 `json:"stored_bytes"`
	PutRequests int64 `json:"put_requests"` // PUT and LIST
	GetRequests int64 `json:"get_requests"` // GET and HEAD
	EgressBytes int64 `json:"egress_bytes"` // with listings
}

// JobCost is the cost of one job in one bucket.
type JobCost struct {
	Bucket string `json:"bucket"`
	Mirror string `json:"mirror,omitempty"` // the bucket's name, if it is a mirror
	Job    string `json:"job"`
	CostFigures
	// Once is the part of Total that one-time work has cost in the last 30 days. It is not extrapolated.
	Once    float64     `json:"once,omitempty"`
	Metered MeterCounts `json:"metered,omitzero"` // all traffic since Cost.MeteredSince
}

// Prices are those of the node that was asked.
type Prices struct {
	Currency       string  `json:"currency"`
	StoragePerGiB  float64 `json:"storage_per_gib"`  // for 30 days
	PutPerThousand float64 `json:"put_per_thousand"` // PUT and LIST
	GetPerThousand float64 `json:"get_per_thousand"` // GET and HEAD
	EgressPerGiB   float64 `json:"egress_per_gib"`
}

// CostAmounts divides a cost by kind.
type CostAmounts struct {
	Storage  float64 `json:"storage"`
	Requests float64 `json:"requests"`
	Egress   float64 `json:"egress"`
	Total    float64 `json:"total"`
}

// VolumeCost is one volume's part of a Cost, summed over all nodes. Its amounts are those of its own
// bucket, without Mirrors.
type VolumeCost struct {
	Name string `json:"name"`
	UUID string `json:"uuid"`
	CostAmounts
	StoredBytes int64 `json:"stored_bytes"` // now, with noncurrent versions
	// Unmeasured means that StoredBytes and Storage are guesses, which can be far too high or low.
	Unmeasured bool `json:"unmeasured,omitempty"`
	// Unobserved means that the owner has no rates yet, so requests and egress are incomplete.
	Unobserved bool `json:"unobserved,omitempty"`
	// These are extrapolated to 30 days.
	PutRequests int64 `json:"put_requests"` // PUT and LIST
	GetRequests int64 `json:"get_requests"` // GET and HEAD
	EgressBytes int64 `json:"egress_bytes"`
	// ObservedSeconds is for how long the owner has observed the rates.
	ObservedSeconds float64      `json:"observed_seconds"`
	Advice          []CostAdvice `json:"advice"` // the largest saving first
	Notes           []string     `json:"notes"`  // those of Cost.Notes that apply to this volume
	Mirrors         []MirrorCost `json:"mirrors,omitempty"`
	Trashed         bool         `json:"trashed,omitempty"` // see Volume.Trash
}

// MirrorCost is a mirror's part of a Cost.
type MirrorCost struct {
	Name string `json:"name"`
	CostAmounts
	StoredBytes int64 `json:"stored_bytes"` // with the deletions that it delays
	PutRequests int64 `json:"put_requests"`
	GetRequests int64 `json:"get_requests"`
	EgressBytes int64 `json:"egress_bytes"`
	// Prices is set in Cost.Mirrors if they differ from Cost.Prices.
	Prices *Prices `json:"prices,omitempty"`
}

// Plus returns the sum of two costs.
func (a CostAmounts) Plus(b CostAmounts) CostAmounts {
	return CostAmounts{a.Storage + b.Storage, a.Requests + b.Requests, a.Egress + b.Egress, a.Total + b.Total}
}

// CostAdvice names a setting that would lower a volume's cost.
type CostAdvice struct {
	Setting string  `json:"setting"`           // a flag or a configuration key
	Text    string  `json:"text"`              // the cause, and what the change trades away
	Command string  `json:"command,omitempty"` // absent for a configuration key
	Saving  float64 `json:"saving"`            // at most, in 30 days
}

// BucketTraffic is one node's recent use of a volume's bucket.
type BucketTraffic struct {
	UUID            string        `json:"uuid"`
	Seconds         float64       `json:"seconds"` // in which the next six were counted
	Requests        RequestCounts `json:"requests"`
	UploadedBytes   int64         `json:"uploaded_bytes"`
	DownloadedBytes int64         `json:"downloaded_bytes"`
	DeletedBytes    int64         `json:"deleted_bytes"`
	MissBytes       int64         `json:"miss_bytes"` // that initiators read from the bucket
	Writes          int64         `json:"writes"`     // commands of initiators
	// Storage is nil, and Snapshots zero, unless the node owns the volume.
	Storage   *VolumeStorage `json:"storage,omitempty"`
	Snapshots SnapshotCounts `json:"snapshots,omitzero"`
	// DataBytes is the owner's estimate of the read cache that all of the volume's data would take.
	DataBytes int64 `json:"data_bytes,omitempty"`
}

// SnapshotCounts divides a volume's snapshots by what keeps them.
type SnapshotCounts struct {
	Scheduled int `json:"scheduled"`
	Manual    int `json:"manual"`  // including those of a schedule that no longer covers the volume
	Deleted   int `json:"deleted"` // they remain for their clones
}

// Cost implements CostService.
func (c *Client) Cost(ctx context.Context) (Cost, error) {
	return call[Cost](ctx, c, http.MethodGet, "/v1/cost", nil)
}

// BucketTraffic implements CostService.
func (c *Client) BucketTraffic(ctx context.Context) ([]BucketTraffic, error) {
	return call[[]BucketTraffic](ctx, c, http.MethodGet, "/v1/cost/traffic", nil)
}
