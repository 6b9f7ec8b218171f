package api

import (
	"context"
	"net/http"
)

// ProbeService is implemented by a Service that can probe its bucket.
type ProbeService interface {
	// ProbeBucket runs the bucket checks of "isergate doctor" on the bucket of new volumes. It uses
	// the node's keys, including the stored ones that no route reveals.
	ProbeBucket(ctx context.Context) (BucketProbe, error)
}

// BucketProbe is the outcome of ProbeBucket.
type BucketProbe struct {
	Checks           []BucketCheck `json:"checks"`
	ClockSkewSeconds float64       `json:"clock_skew_seconds"` // how far the store's clock is ahead
}

// BucketCheck is one check of a BucketProbe.
type BucketCheck struct {
	Check  string `json:"check"`
	Result string `json:"result"` // ok, skipped, warning or failed
	Detail string `json:"detail"`
	Remedy string `json:"remedy,omitempty"`
}

// ProbeBucket implements ProbeService.
func (c *Client) ProbeBucket(ctx context.Context) (BucketProbe, error) {
	return call[BucketProbe](ctx, c, http.MethodPost, "/v1/node/bucket-probe", nil)
}
