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

// UndeleteVolume implements TrashService.
func (c *Client) UndeleteVolume(ctx context.Context, volume string, r UndeleteVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(volume)+"/undelete", r)
}
