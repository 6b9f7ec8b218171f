package catalog

import (
	"cmp"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Trash marks a deleted volume that can still be undeleted.
type Trash = meta.Trash

// Trashed reports whether the volume is deleted and waits for its purge.
func (v *Volume) Trashed() bool { return v.Trash.Name != "" }

// GivenName returns the volume's name, or the one that it had before it was deleted.
func (v *Volume) GivenName() string { return cmp.Or(v.Trash.Name, v.Name) }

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
