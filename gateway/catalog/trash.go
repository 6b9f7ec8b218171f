package catalog

import (
	"cmp"

	"github.com/isergate/isergate/cluster/meta"
)

// Trash marks a deleted volume that can still be undeleted.
type Trash = meta.Trash

// Trashed reports whether the volume is deleted and waits for its purge.
func (v *Volume) Trashed() bool { return v.Trash.Name != "" }

// GivenName returns the volume's name, or the one that it had before it was deleted.
func (v *Volume) GivenName() string { return cmp.Or(v.Trash.Name, v.Name) }
