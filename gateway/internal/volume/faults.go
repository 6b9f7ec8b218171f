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
