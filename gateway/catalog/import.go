package catalog

import (
	"time"

	"github.com/google/uuid"
)

// Import is the state of a volume that is imported in passes. It needs format level 6.
type Import struct {
	Updatable bool `json:"updatable,omitempty"` // set for every such volume

	// These describe the source, to catch another one given by mistake. A restore loses them.
	Source      string `json:"source,omitempty"`
	DiskID      string `json:"disk_id,omitempty"`
	SourceBytes int64  `json:"source_bytes,omitempty"`

	// Pass identifies the unfinished pass, the only one that may write. Generation is the volume's
	// at its start.
	Pass        uuid.UUID `json:"pass,omitzero"`
	Generation  uint64    `json:"generation,omitempty"`
	SourceInUse bool      `json:"source_in_use,omitempty"`
	// Finished is the last pass that has ended.
	Finished uuid.UUID `json:"finished,omitzero"`

	// These need format level 8. Plain marks an import without --update, until its snapshot and digests
	// are deleted. Interrupted is when the volume's Importer found that it no longer runs the first pass.
	Plain       bool      `json:"plain,omitempty"`
	Interrupted time.Time `json:"interrupted,omitzero"`
}

// Unfinished reports whether a pass is running, or was interrupted.
func (i *Import) Unfinished() bool { return i.Pass != uuid.Nil }

// InFirstImport is Importing for a volume that has never held a whole disk.
func (v *Volume) InFirstImport() bool { return v.Importer != uuid.Nil }
