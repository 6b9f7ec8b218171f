package catalog

import (
	"cmp"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Trash marks a deleted volume that can still be undeleted.
type Trash = meta.Trash

// Trashed reports whether the volume is deleted and waits for its purge.
func (v *Volume) Trashed() bool { return v.Trash.Name != "" }

// GivenName returns the volume's name, or the one that it had before it was deleted.
func (v *Volume) GivenName() string { return cmp.Or(v.Trash.Name, v.Name) }

// suspension is added to the time until a purge to suspend it, which nodes of every release respect.
// No delay is longer than a tenth of it.
const suspension = 100 * 365 * 24 * time.Hour

// PurgeSuspended reports whether the volume's purge waits for an operator.
func (v *Volume) PurgeSuspended() bool { return v.Trash.Remaining > suspension/2 }

// SuspendPurge has a deleted volume's purge wait for an operator. Its delay keeps running.
func (v *Volume) SuspendPurge() {
	if v.Trashed() && v.Deleting == nil && !v.PurgeSuspended() {
		v.Trash.Remaining += suspension
	}
}

// UntilPurge returns what is left of a deleted volume's delay, whether or not its purge is suspended.
func (v *Volume) UntilPurge() time.Duration {
	if v.PurgeSuspended() {
		return max(0, v.Trash.Remaining-suspension)
	}
	return v.Trash.Remaining
}

// ActiveSchedules returns a copy of the schedules without the volumes that are in the trash.
func (s *State) ActiveSchedules() (active []Schedule) {
	trashed := func(id uuid.UUID) bool {
		v := s.VolumeByID(id)
		return v != nil && v.Trashed()
	}
	for _, x := range s.Schedules {
		if x.Volumes = slices.DeleteFunc(slices.Clone(x.Volumes), trashed); len(x.Volumes) > 0 {
			active = append(active, x)
		}
	}
	return active
}
