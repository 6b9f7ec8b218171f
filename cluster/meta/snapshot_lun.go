package meta

import "github.com/google/uuid"

// MappedSnapshot is the snapshot that a LUN presents. It has what a node needs to describe the LUN
// while the bucket is unreachable.
type MappedSnapshot struct {
	ID        uuid.UUID `json:"id"`
	Name      string    `json:"name"`
	SizeBytes int64     `json:"size_bytes"`
	BlockSize int32     `json:"block_size"`
	// Identity is that of the volume, if it was restored with a new one.
	Identity uuid.UUID `json:"identity,omitzero"`
	// These are set in a recovery drill, where the volume belongs to another site.
	Bucket     string `json:"bucket,omitempty"`
	VolumeName string `json:"volume_name,omitempty"`
}

// checkRollback keeps a volume from being mapped while it is rolled back. The two changes edit
// different records, so their revisions do not conflict.
func (s *State) checkRollback(t *Target, l *LUN) error {
	if v := s.Volume(l.Volume); v != nil && v.Rollback != uuid.Nil && !v.Reverting && l.Snapshot.ID == uuid.Nil {
		return refused("volume %s cannot be mapped at %s and rolled back at the same time", v.Name, t.Name)
	}
	return nil
}
