package api

import (
	"context"
	"net/http"
)

// SnapshotLabeler is implemented by a Service that can label and retain snapshots.
type SnapshotLabeler interface {
	ChangeSnapshot(ctx context.Context, volume, snapshot string, r ChangeSnapshot) (Snapshot, error)
}

// ChangeSnapshot changes labels as ChangeLabels does, and Retain unless it is nil.
type ChangeSnapshot struct {
	Set    Labels   `json:"set,omitempty"`
	Remove []string `json:"remove,omitempty"`
	Retain *bool    `json:"retain,omitempty"` // see Snapshot
}

// ChangeSnapshot implements SnapshotLabeler.
func (c *Client) ChangeSnapshot(ctx context.Context, volume, snapshot string, r ChangeSnapshot) (Snapshot, error) {
	return call[Snapshot](ctx, c, http.MethodPatch, snapshotPath(volume, snapshot), r)
}

func changeSnapshot(s SnapshotLabeler, c request, in ChangeSnapshot) (Snapshot, error) {
	return s.ChangeSnapshot(c.ctx, c.args[0], c.args[1], in)
}

// ExportedSnapshot is the labels and the retention of a snapshot.
type ExportedSnapshot struct {
	UUID       string `json:"uuid"`
	VolumeUUID string `json:"volume_uuid"`
	Labels     Labels `json:"labels,omitempty"`
	Retain     bool   `json:"retain,omitempty"`
	Guarded    bool   `json:"guarded,omitempty"` // retained by a caller without a scope
}
