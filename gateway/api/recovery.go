package api

import (
	"context"
	"net/http"
	"time"
)

// RecoveryService is implemented by a Service that can prove volumes restorable.
type RecoveryService interface {
	// Recovery returns the recorded checks of all volumes in use. It makes no request to a bucket.
	Recovery(ctx context.Context) ([]VolumeRecovery, error)
	// CheckRecovery opens a volume from its bucket and from each mirror, and writes to none of them.
	// A failed check is a result, not an error.
	CheckRecovery(ctx context.Context, name string) (VolumeRecovery, error)
}

// The results of a RecoveryCheck.
const (
	RecoveryProved       = "proved"
	RecoveryFailed       = "failed"       // a restore would fail, or would lack or change data
	RecoveryInconclusive = "inconclusive" // as in an outage or a first copy; it does not replace a recorded failure
	RecoveryEmpty        = "empty"        // the volume has uploaded nothing yet
	RecoveryUnchecked    = "unchecked"
)

// VolumeRecovery has a check for a volume's bucket, and then one for each mirror.
type VolumeRecovery struct {
	UUID   string          `json:"uuid"`
	Name   string          `json:"name"`
	Checks []RecoveryCheck `json:"checks"`
}

// RecoveryCheck is the last check of a volume in one bucket.
type RecoveryCheck struct {
	Mirror   string    `json:"mirror,omitempty"` // empty for the volume's own bucket
	Result   string    `json:"result"`           // proved, failed, inconclusive, empty or unchecked
	Detail   string    `json:"detail,omitempty"`
	Checked  time.Time `json:"checked,omitzero"`
	Proved   time.Time `json:"proved,omitzero"`    // when a check last succeeded
	Sampled  int       `json:"sampled,omitempty"`  // sectors read
	Compared int       `json:"compared,omitempty"` // those of them that the site still had unchanged
	Requests int64     `json:"requests,omitempty"`
}

// Source names the bucket for people.
func (c RecoveryCheck) Source() string {
	if c.Mirror == "" {
		return "the bucket"
	}
	return "mirror " + c.Mirror
}

// Recovery implements RecoveryService.
func (c *Client) Recovery(ctx context.Context) ([]VolumeRecovery, error) {
	return call[[]VolumeRecovery](ctx, c, http.MethodGet, "/v1/recovery", nil)
}

// CheckRecovery implements RecoveryService.
func (c *Client) CheckRecovery(ctx context.Context, name string) (VolumeRecovery, error) {
	return call[VolumeRecovery](ctx, c, http.MethodPost, volumePath(name)+"/check-recovery", nil)
}
