package volume

import (
	"fmt"

	"github.com/isergate/isergate/gateway/api"
)

// SnapshotFaults lists the mapped snapshots that this node has failed to open so far.
func (s *Set) SnapshotFaults() (faults []api.Fault) {
	s.mu.RLock()
	defer s.mu.RUnlock()
	for _, u := range s.snapshots {
		if err := u.opening.Status().Err; err != nil {
			faults = append(faults, api.Fault{Type: "snapshot_not_opened", Text: fmt.Sprintf("snapshot %s: %v", u.lun.Snapshot.Name, err)})
		}
	}
	return faults
}

// JournalFaults lists the volumes with dirty data that this node's journal cannot return.
func (s *Set) JournalFaults() (faults []api.Fault) {
	for _, v := range s.opt.Engine.Volumes() {
		if since, err := v.JournalDamage(); err != nil {
			faults = append(faults, api.Fault{Type: "journal_damaged", Volume: v.ID().String(), Since: since.UTC(), Text: err.Error()})
		}
	}
	return faults
}
