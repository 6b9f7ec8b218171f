package api

import (
	"context"
	"fmt"
	"net/http"
	"time"

	"github.com/isergate/isergate/gateway/units"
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

// TrashSummary describes the whole trash, whose entries are deleted volumes and the copies that the
// deletion delay keeps.
type TrashSummary struct {
	Entries   int        `json:"entries"`
	SizeBytes int64      `json:"size_bytes"`           // of the disks, which may share data with volumes
	NextPurge *time.Time `json:"next_purge,omitempty"` // nil if all entries are held
	Held      int        `json:"held,omitempty"`       // entries whose purge waits; see Trash.HeldBy
	// States is the trash's part of Status.VolumeStates.
	States map[string]int `json:"states,omitempty"`
}

// TrashEntries returns "1 entry" or "N entries".
func TrashEntries(n int) string {
	if n == 1 {
		return "1 entry"
	}
	return fmt.Sprintf("%d entries", n)
}

// AndTrash adds a number of the trash's entries, unless it is 0, to a phrase for volumes.
func AndTrash(volumes string, entries int) string {
	if entries == 0 {
		return volumes
	}
	return fmt.Sprintf("%s (and %s in the trash)", volumes, TrashEntries(entries))
}

// DescribeVolumes counts the volumes that have been taken over, or in a dry run all.
func (p Promoted) DescribeVolumes() string {
	live, trashed := 0, 0
	for _, v := range p.Volumes {
		switch {
		case v.Error != "" && !p.DryRun:
		case v.Trashed:
			trashed++
		default:
			live++
		}
	}
	return AndTrash(units.Count(live, "volume"), trashed)
}

// SummarizeTrash returns nil if none of the volumes is in the trash.
func SummarizeTrash(volumes []Volume) *TrashSummary {
	sum := TrashSummary{States: map[string]int{}}
	for i := range volumes {
		v := &volumes[i]
		if v.Trash == nil {
			continue
		}
		sum.Entries++
		sum.States[v.State]++
		sum.SizeBytes += v.SizeBytes
		if v.Trash.HeldBy != "" {
			sum.Held++
		} else if sum.NextPurge == nil || v.Trash.PurgeAt.Before(*sum.NextPurge) {
			sum.NextPurge = new(v.Trash.PurgeAt)
		}
	}
	if sum.Entries == 0 {
		return nil
	}
	return &sum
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
