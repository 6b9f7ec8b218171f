package api

import (
	"context"
	"net/http"
	"time"
)

// BucketService is implemented by a Service that can switch volumes to another bucket.
type BucketService interface {
	// RepointBucket switches every volume of one bucket to a verified copy of it. Writes that are
	// not uploaded yet go to the copy. After an error it may be repeated.
	RepointBucket(ctx context.Context, r RepointBucket) (Repointed, error)
	// RepointStep performs one step of RepointBucket on this node. Nodes call it on each other.
	RepointStep(ctx context.Context, volume string, r RepointStep) (Repointed, error)
}

// RepointBucket asks to switch volumes from one bucket URL to another.
type RepointBucket struct {
	From   string `json:"from"`
	To     string `json:"to"`
	Verify bool   `json:"verify"` // read all data in the copy, not only headers and sizes
	// Force accepts a destination that another site uses.
	Force bool `json:"force,omitempty"`
}

// RepointStep is one step of a RepointBucket request for one volume.
type RepointStep struct {
	RepointBucket
	Step string `json:"step"` // origin, prepare, probe or switch

	// These are set for a switch to a mirror.
	Mirror     bool `json:"mirror,omitempty"`
	SourceLost bool `json:"source_lost,omitempty"` // do not wait for the old bucket
	AllowLoss  bool `json:"allow_loss,omitempty"`
}

// Repointed is the result of RepointBucket.
type Repointed struct {
	Bucket        string   `json:"bucket"` // the new URL in canonical form
	Volumes       []string `json:"volumes"`
	ObjectsCopied int      `json:"objects_copied"` // uploaded to the old bucket after the copy was made
	BacklogBytes  int64    `json:"backlog_bytes"`  // not yet uploaded at the switch
	// MissingBytes is the live data that had been uploaded and that a mirror lacked.
	MissingBytes int64 `json:"missing_bytes,omitempty"`
	// OriginEpoch is the result of the step "origin": the epoch of the snapshot that a clone was made from.
	OriginEpoch uint64 `json:"origin_epoch,omitempty"`

	// Copied names the deleted volumes that were brought up to date in the new bucket.
	Copied []string `json:"copied,omitempty"`
	// Warnings say what still depends on the old bucket or is stale in the new one, and what to do.
	Warnings []string `json:"warnings,omitempty"`
}

// BucketUse describes a bucket that holds volumes or is configured for new ones.
type BucketUse struct {
	URL        string     `json:"url"`
	Configured bool       `json:"configured"` // new volumes are created in it
	Volumes    []string   `json:"volumes"`
	Error      string     `json:"error,omitempty"`      // why it is unreachable from this node
	Since      *time.Time `json:"down_since,omitempty"` // nil while it is reachable
	FullSince  *time.Time `json:"full_since,omitempty"` // nil unless the store is out of space or quota
	// ThrottledSince is nil unless the store is reachable, but has been throttling requests for a while.
	ThrottledSince *time.Time `json:"throttled_since,omitempty"`

	Local       bool       `json:"local,omitempty"`        // as in Bucket
	Detail      string     `json:"error_detail,omitempty"` // the underlying error
	Advice      string     `json:"advice,omitempty"`       // what to do about it
	LastContact *time.Time `json:"last_contact,omitempty"` // of the last request that the store answered
}

// RepointBucket implements BucketService.
func (c *Client) RepointBucket(ctx context.Context, r RepointBucket) (Repointed, error) {
	return call[Repointed](ctx, c, http.MethodPost, "/v1/buckets/repoint", r)
}

// RepointStep implements BucketService.
func (c *Client) RepointStep(ctx context.Context, volume string, r RepointStep) (Repointed, error) {
	return call[Repointed](ctx, c, http.MethodPost, volumePath(volume)+"/repoint", r)
}
