package api

import (
	"context"
	"net/http"
	"time"
)

// TrashService is implemented by a Service that supports DeleteVolume.PurgeAfterSeconds.
type TrashService interface {
	// UndeleteVolume brings back a volume, given by its former name, its current name or its UUID.
	UndeleteVolume(ctx context.Context, volume string, r UndeleteVolume) (Volume, error)
}

// UndeleteVolume asks to take a volume out of the trash.
type UndeleteVolume struct {
	As string `json:"as,omitempty"` // new name; empty: the former one
}

// Trash describes a deleted volume that waits for its purge.
type Trash struct {
	Name    string    `json:"name"` // before the deletion
	Deleted time.Time `json:"deleted"`
	// PurgeAt is an estimate. Time during which no node owns the volume does not count.
	PurgeAt time.Time `json:"purge_at"`
	HeldBy  string    `json:"held_by,omitempty"` // what postpones the purge, such as retained snapshots
	// Suspended means that the purge waits until an operator acknowledges ProblemPurgeSuspended.
	Suspended bool `json:"suspended,omitempty"`
}

// scopedPurgeAfter is the longest delay of a purge. A deletion without a purge asks to keep the data.
const scopedPurgeAfter = 3650 * 24 * time.Hour

// keepListed sends a scoped token's deletion without a purge to the trash. Otherwise its data would
// stay in the bucket, but belong to no volume in any list or cost estimate.
func keepListed(c *scopedCall) error {
	if in := c.in.(*DeleteVolume); !in.Purge && in.PurgeAfterSeconds == nil {
		in.PurgeAfterSeconds = new(scopedPurgeAfter.Seconds())
	}
	return nil
}

// UndeleteVolume implements TrashService.
func (c *Client) UndeleteVolume(ctx context.Context, volume string, r UndeleteVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(volume)+"/undelete", r)
}
