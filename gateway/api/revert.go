package api

import (
	"context"
	"net/http"
	"time"
)

// UndoSnapshotPrefix begins the name of the snapshot that a revert takes first.
const UndoSnapshotPrefix = "before-revert-"

// Reverter is implemented by a Service that can return a mapped or protected volume to an earlier state.
type Reverter interface {
	// RevertVolume takes a snapshot of a volume, and then replaces its content. Everything else
	// about the volume stays. It fails with ReasonVolumeInUse while a host is logged in to one of
	// the volume's targets, except for QEMU guests that use other disks. After a node's restart, it
	// waits up to 45 seconds for such guests to return. It can be repeated, and needs format level 6.
	RevertVolume(ctx context.Context, volume string, r RevertVolume) (Reverted, error)
}

// RevertVolume names the state to return to, by either At or Snapshot.
type RevertVolume struct {
	At       *time.Time `json:"at,omitempty"` // a time in the volume's history
	Snapshot string     `json:"snapshot,omitempty"`
	// IgnoreOffline proceeds although a node does not answer, so that its hosts are unknown.
	IgnoreOffline bool `json:"ignore_offline,omitempty"`
	// Released says that the volume's named hosts no longer use it, so they may stay logged in for their
	// other disks. The revert is still refused if the volume is written within ten seconds of its
	// last write, or a QEMU guest has it open. It needs format level 9.
	Released bool `json:"released,omitempty"`
}

// Reverted is the result of a revert.
type Reverted struct {
	Volume Volume    `json:"volume"`
	AsOf   time.Time `json:"as_of"` // the time of the state that the volume now has
	// Undo is the snapshot that holds the replaced content. A revert to it undoes this one.
	Undo string `json:"undo,omitempty"`
	// Unchanged means that the volume already had that state. Undo is then set only if the latest
	// revert was to the same state.
	Unchanged bool `json:"unchanged,omitempty"`
}

// RevertVolume implements Reverter.
func (c *Client) RevertVolume(ctx context.Context, volume string, r RevertVolume) (Reverted, error) {
	return call[Reverted](ctx, c, http.MethodPost, volumePath(volume)+"/revert", r)
}
