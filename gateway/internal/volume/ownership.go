// Package volume holds the volumes of a node and their lifecycle. A verb records its intent in the
// catalogue, and the reconciler in Set opens, changes, deletes and closes volumes to match.
// Everything that differs between one node and a cluster is behind Ownership.
package volume

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Ownership decides which node holds and serves each volume. Methods may be called concurrently.
type Ownership interface {
	// View returns the committed state that the reconciler is to apply. Only the reconciler calls it.
	View() View
	// Bind returns this node's part in a volume that has just appeared in the catalogue.
	Bind(*Volume) Copy
	// Replicated reports whether volumes can reach the level quorum.
	Replicated() bool

	// Create commits a catalogue change that adds a new, empty volume.
	Create(id uuid.UUID, add func(*catalog.State) error) error
	// CheckOwnable returns an error if Import would fail now because this node cannot own the volume.
	CheckOwnable(id uuid.UUID) error
	// Import lists a volume that this node has loaded from a bucket, in the given epoch, and in the
	// same commit the records of its snapshots.
	Import(entry catalog.Volume, epoch uint64, snapshots ...catalog.SnapshotInfo) error
	// Remove commits a catalogue change that removes a volume. Every copy is dropped
	// afterwards, even if its node crashes first.
	Remove(id uuid.UUID, remove func(*catalog.State) error) error
}

// View is one committed state.
type View struct {
	Catalog catalog.State
	// Current is false while the state may be outdated. No copy is opened or dropped then.
	Current bool
	// Moved lists the volumes whose owner, replicas or epoch may differ from the last Current view.
	Moved []uuid.UUID
	// Apply brings a volume's epoch and reservations up to this state.
	Apply func(*Volume)
}

// Copy is this node's part in one volume. Open and Drop are called one at a time; the other
// methods may be called concurrently.
type Copy interface {
	// Wanted reports whether this node is to keep the volume's data.
	Wanted() bool
	// Open opens the volume in the engine. It may return a failed volume along with an error.
	Open(context.Context, cache.VolumeConfig) (*cache.Volume, error)
	// Drop discards this node's data of the volume. It may be repeated.
	Drop(context.Context) error
	// Fail reports that the volume failed or did not open, so that another node can take over.
	Fail(context.Context, error)

	// Assigned reports whether the committed state names this node as the owner.
	Assigned() bool
	// Leased reports whether this node can rely on the committed state that it knows.
	Leased() bool
	// Owned reports whether this node serves the volume now and no other node can. For a
	// forwarded command, that must hold in the epoch that ctx names.
	Owned(context.Context) bool
	// Orphaned reports whether no node with all of the volume's data is online.
	Orphaned() bool
	// Redundant reports whether another node is in sync, and so has all of the volume's data.
	Redundant() bool

	// Claim adds the other nodes that may have written the volume's objects for this site.
	Claim(*volumelog.Owner)
	// Paths adds port groups and command forwarding to the options of the logical unit.
	Paths(*scsi.Options)
	// Describe adds the owner and the replicas.
	Describe(*api.Volume)
}
