package meta

import (
	"time"

	"github.com/google/uuid"
)

// Trash marks a deleted volume that can still be undeleted. It needs format level 4.
type Trash struct {
	Name    string    `json:"name"` // before the deletion
	Deleted time.Time `json:"deleted"`
	// Remaining is the time left until the purge. It is counted down by a monotonic clock, last at
	// Counted. The two wall-clock times are only for display.
	Remaining time.Duration `json:"remaining_ns"`
	Counted   time.Time     `json:"counted"`
}

// checkTrash keeps a volume from being mapped and deleted at once. The two changes edit different
// records, so their revisions do not conflict.
func (s *State) checkTrash(t *Target, l *LUN) error {
	if v := s.Volume(l.Volume); v != nil && v.Trash.Name != "" && l.Snapshot.ID == uuid.Nil {
		return refused("volume %s cannot be mapped at %s and deleted at the same time", v.Trash.Name, t.Name)
	}
	return nil
}
