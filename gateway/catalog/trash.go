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

// MaxTrashed limits the volumes that wait for their purge. Below format level 5 they count toward
// MaxVolumes instead, because older releases refuse a catalogue with more entries.
const MaxTrashed = 3 * MaxVolumes

// CountVolumes returns how many volumes count toward MaxVolumes, and how many are in the trash.
func (s *State) CountVolumes() (counted, trashed int) {
	for i := range s.Volumes {
		if s.Volumes[i].Trashed() {
			trashed++
		}
	}
	if s.TrashCounts() {
		return len(s.Volumes), trashed
	}
	return len(s.Volumes) - trashed, trashed
}

// TrashCounts reports whether deleted volumes count toward MaxVolumes.
func (s *State) TrashCounts() bool { return s.Level < meta.LevelFormat5 }

func (s *State) entryLimit() int {
	if s.TrashCounts() {
		return MaxVolumes
	}
	return MaxVolumes + MaxTrashed
}

// WantsPin reports whether the volume is to be kept in the read cache. A deleted one gives its space back.
func (v *Volume) WantsPin() bool { return v.Pinned && !v.Trashed() }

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

// ActiveSchedules returns a copy of the schedules with the volumes that they select now, and without
// those in the trash.
func (s *State) ActiveSchedules() (active []Schedule) {
	trashed := func(id uuid.UUID) bool {
		v := s.VolumeByID(id)
		return v != nil && v.Trashed()
	}
	for _, x := range s.Schedules {
		if x.Volumes = slices.DeleteFunc(s.Covered(&x), trashed); len(x.Volumes) > 0 {
			active = append(active, x)
		}
	}
	return active
}
