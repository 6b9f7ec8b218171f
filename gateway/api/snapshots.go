package api

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
	"time"
)

// MaxGroup bounds the volumes of a group snapshot, and MaxDiffRanges the ranges of a SnapshotDiff.
const (
	MaxGroup      = 64
	MaxDiffRanges = 250_000
)

// SnapshotService is implemented by a Service that has snapshots. Volumes and snapshots are given
// by name or UUID.
type SnapshotService interface {
	// Snapshots lists a volume's snapshots, oldest first.
	Snapshots(ctx context.Context, volume string) ([]Snapshot, error)
	Snapshot(ctx context.Context, volume, snapshot string) (Snapshot, error)
	// CreateSnapshot returns at level local, or quorum in a cluster. It does not need the bucket.
	CreateSnapshot(ctx context.Context, volume string, r CreateSnapshot) (Snapshot, error)
	// CreateGroupSnapshot takes snapshots of several volumes that are consistent with each other.
	CreateGroupSnapshot(ctx context.Context, r CreateGroupSnapshot) ([]Snapshot, error)
	// WaitSnapshot returns when the snapshot is in the bucket.
	WaitSnapshot(ctx context.Context, volume, snapshot string) (Snapshot, error)
	// DeleteSnapshot refuses a mapped snapshot. Clones are not affected.
	DeleteSnapshot(ctx context.Context, volume, snapshot string) error
	// DiffSnapshots returns the changes at and after an offset. An empty from is the empty volume.
	DiffSnapshots(ctx context.Context, volume, from, to string, offset int64) (SnapshotDiff, error)
	// SnapshotStep is the owner's part of work that another node coordinates.
	SnapshotStep(ctx context.Context, volume string, r SnapshotStep) (Snapshot, error)

	// CloneVolume creates a writable volume from a snapshot or a live volume, without copying data.
	CloneVolume(ctx context.Context, volume string, r CloneVolume) (Volume, error)
	// RollbackVolume replaces the content of an unmapped volume with that of a snapshot.
	RollbackVolume(ctx context.Context, volume string, r RollbackVolume) (Volume, error)
	// FlattenVolume copies the data that a clone shares with its origin.
	FlattenVolume(ctx context.Context, volume string) (Volume, error)
}

// Snapshot describes a snapshot.
type Snapshot struct {
	Name       string    `json:"name"`
	UUID       string    `json:"uuid"`
	Volume     string    `json:"volume"`
	VolumeUUID string    `json:"volume_uuid"`
	Created    time.Time `json:"created"`
	SizeBytes  int64     `json:"size_bytes"`
	LSN        uint64    `json:"lsn"`
	Level      string    `json:"level"`              // reached so far: local, quorum or object
	Group      string    `json:"group,omitempty"`    // shared by snapshots that were taken together
	Schedule   string    `json:"schedule,omitempty"` // that took it; empty for a manual snapshot
	Clones     []string  `json:"clones"`             // by name; by UUID if only the bucket has them
	Deleted    bool      `json:"deleted,omitempty"`  // it remains only for its clones
	Mappings   []Mapping `json:"mappings"`
	NAA        string    `json:"naa"`              // of its LUNs
	Damage     string    `json:"damage,omitempty"` // found by a verification or scrub since the owner started
	Labels     Labels    `json:"labels,omitempty"`
	// Retain keeps the volume from being purged while the snapshot exists.
	Retain bool `json:"retain,omitempty"`
	// FreesBytes is what deleting only this snapshot would free in the bucket. Nil: not measured yet.
	FreesBytes *int64 `json:"frees_bytes,omitempty"`
	// Trashed means that the snapshot is deleted, and that all its clones are in the trash.
	Trashed bool `json:"trashed,omitempty"`
}

// VolumeSnapshots summarizes the snapshots of a volume.
type VolumeSnapshots struct {
	Count      int        `json:"count"`
	Clones     int        `json:"clones"`            // including those of deleted snapshots
	Damaged    int        `json:"damaged,omitempty"` // how many of Count are known to be damaged
	Latest     string     `json:"latest,omitempty"`
	LatestTime *time.Time `json:"latest_time,omitempty"`
	// NearLimit says which limit of snapshots, clones or ancestors the volume has nearly reached.
	NearLimit string `json:"near_limit,omitempty"`
	// TrashedClones is how many of Clones are in the trash.
	TrashedClones int `json:"trashed_clones,omitempty"`
}

// Origin is the snapshot with which a clone shares data.
type Origin struct {
	Volume       string `json:"volume"`
	VolumeUUID   string `json:"volume_uuid"`
	Snapshot     string `json:"snapshot"`
	SnapshotUUID string `json:"snapshot_uuid"`
	Deleted      bool   `json:"deleted,omitempty"` // that volume is not listed
}

// CreateSnapshot asks for a snapshot.
type CreateSnapshot struct {
	Name   string  `json:"name"`
	Labels *Labels `json:"labels,omitempty"` // a pointer keeps this type comparable
	Retain bool    `json:"retain,omitempty"` // see Snapshot
}

// CreateGroupSnapshot asks for a snapshot of each volume, under one name.
type CreateGroupSnapshot struct {
	Volumes []string `json:"volumes"`
	Name    string   `json:"name"`
	Labels  Labels   `json:"labels,omitempty"`
	Retain  bool     `json:"retain,omitempty"` // see Snapshot
}

// SnapshotDiff is one page of the changes between two snapshots.
type SnapshotDiff struct {
	From       string         `json:"from,omitempty"` // UUID
	To         string         `json:"to"`             // UUID
	SizeBytes  int64          `json:"size_bytes"`     // of To
	Ranges     []ChangedRange `json:"ranges"`
	NextOffset int64          `json:"next_offset,omitempty"` // of the next page; 0: this is the last
}

// ChangedRange is a range of bytes that differs.
type ChangedRange struct {
	Offset int64 `json:"offset"`
	Length int64 `json:"length"`
	Zero   bool  `json:"zero"` // it was deallocated, and reads as zeros
}

// The actions of a SnapshotStep.
const (
	StepHold    = "hold"    // delay writes for Group
	StepTake    = "take"    // take the snapshot, which ends the hold
	StepAbort   = "abort"   // end the hold, and delete the snapshot of Group if it was taken
	StepRelease = "release" // drop the pins of purged and flattened clones
)

// SnapshotStep is a request between nodes.
type SnapshotStep struct {
	Action   string `json:"action"`
	Group    string `json:"group,omitempty"`
	Name     string `json:"name,omitempty"`
	Schedule string `json:"schedule,omitempty"`
}

// RollbackVolume asks for a rollback.
type RollbackVolume struct {
	Snapshot string     `json:"snapshot"`
	At       *time.Time `json:"at,omitempty"` // a time in the volume's history, instead of Snapshot
}

func snapshotPath(volume, snapshot string) string {
	return volumePath(volume) + "/snapshots/" + url.PathEscape(snapshot)
}

// Snapshots implements SnapshotService.
func (c *Client) Snapshots(ctx context.Context, volume string) ([]Snapshot, error) {
	return call[[]Snapshot](ctx, c, http.MethodGet, volumePath(volume)+"/snapshots", nil)
}

// Snapshot implements SnapshotService.
func (c *Client) Snapshot(ctx context.Context, volume, snapshot string) (Snapshot, error) {
	return call[Snapshot](ctx, c, http.MethodGet, snapshotPath(volume, snapshot), nil)
}

// CreateSnapshot implements SnapshotService.
func (c *Client) CreateSnapshot(ctx context.Context, volume string, r CreateSnapshot) (Snapshot, error) {
	return call[Snapshot](ctx, c, http.MethodPost, volumePath(volume)+"/snapshots", r)
}

// CreateGroupSnapshot implements SnapshotService.
func (c *Client) CreateGroupSnapshot(ctx context.Context, r CreateGroupSnapshot) ([]Snapshot, error) {
	return call[[]Snapshot](ctx, c, http.MethodPost, "/v1/group-snapshots", r)
}

// WaitSnapshot implements SnapshotService.
func (c *Client) WaitSnapshot(ctx context.Context, volume, snapshot string) (Snapshot, error) {
	return call[Snapshot](ctx, c, http.MethodPost, snapshotPath(volume, snapshot)+"/wait", nil)
}

// DeleteSnapshot implements SnapshotService.
func (c *Client) DeleteSnapshot(ctx context.Context, volume, snapshot string) error {
	return only(call[none](ctx, c, http.MethodDelete, snapshotPath(volume, snapshot), nil))
}

func deleteSnapshot(s SnapshotService, c request, _ none) (none, error) {
	return none{}, s.DeleteSnapshot(c.ctx, c.args[0], c.args[1])
}

// DiffSnapshots implements SnapshotService.
func (c *Client) DiffSnapshots(ctx context.Context, volume, from, to string, offset int64) (SnapshotDiff, error) {
	path := fmt.Sprintf("%s/diff?from=%s&offset=%d", snapshotPath(volume, to), url.QueryEscape(from), offset)
	return call[SnapshotDiff](ctx, c, http.MethodGet, path, nil)
}

func diffSnapshots(s SnapshotService, c request, _ none) (SnapshotDiff, error) {
	offset, err := strconv.ParseUint(cmp.Or(c.args[3], "0"), 10, 63)
	if err != nil {
		return SnapshotDiff{}, Errorf(CodeInvalid, "invalid offset %q: use a number of bytes", c.args[3])
	}
	return s.DiffSnapshots(c.ctx, c.args[0], c.args[2], c.args[1], int64(offset))
}

// SnapshotStep implements SnapshotService.
func (c *Client) SnapshotStep(ctx context.Context, volume string, r SnapshotStep) (Snapshot, error) {
	return call[Snapshot](ctx, c, http.MethodPost, volumePath(volume)+"/snapshot-step", r)
}

// CloneVolume implements SnapshotService.
func (c *Client) CloneVolume(ctx context.Context, volume string, r CloneVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(volume)+"/clone", r)
}

// RollbackVolume implements SnapshotService.
func (c *Client) RollbackVolume(ctx context.Context, volume string, r RollbackVolume) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(volume)+"/rollback", r)
}

// FlattenVolume implements SnapshotService.
func (c *Client) FlattenVolume(ctx context.Context, volume string) (Volume, error) {
	return call[Volume](ctx, c, http.MethodPost, volumePath(volume)+"/flatten", nil)
}
