package catalog

import (
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/retention"
)

// Limits of snapshot schedules.
const (
	MaxSchedules = 4 * MaxVolumes
	// MaxScheduled bounds what all schedules of a volume keep. It leaves room for manual snapshots.
	MaxScheduled = 480

	maxScheduleName = 40 // a snapshot's name adds the time
	maxInterval     = 366 * 24 * time.Hour
)

// Schedule takes snapshots of a group of volumes, and deletes its oldest ones.
type Schedule struct {
	Name    string        `json:"name"`
	Volumes []uuid.UUID   `json:"volumes"` // not empty; replaced, never modified
	Every   time.Duration `json:"every_ns"`
	Offset  time.Duration `json:"offset_ns"`
	Keep    int           `json:"keep"`

	// These need format level 4. With a Zone, Offset is a local time of day.
	Zone  string `json:"zone,omitempty"`
	Tiers Tiers  `json:"tiers,omitzero"`
}

// Tiers says how many periods of each length keep their first snapshot.
type Tiers = retention.Tiers

// Check says what is wrong with a schedule's name and numbers.
func (s Schedule) Check() error {
	switch {
	case !volumeName.MatchString(s.Name) || len(s.Name) > maxScheduleName:
		return fmt.Errorf("invalid schedule name %.80q: use 1 to %d letters, digits, dots, underscores and dashes, the first a letter or digit", s.Name, maxScheduleName)
	case s.Every < time.Second || s.Every > maxInterval || s.Every%time.Second != 0:
		return fmt.Errorf("invalid interval %s: use whole seconds, from 1s to 366d", s.Every)
	case s.Offset < 0 || s.Offset >= s.Every || s.Offset%time.Second != 0:
		return fmt.Errorf("invalid offset %s: use whole seconds, below the interval", s.Offset)
	case s.Keep < 1 || s.Keep > MaxScheduled:
		return fmt.Errorf("cannot keep %d snapshots: use 1 to %d", s.Keep, MaxScheduled)
	}
	return nil
}

// Equal reports whether two schedules are the same.
func (s Schedule) Equal(o Schedule) bool {
	return s.Name == o.Name && s.Every == o.Every && s.Offset == o.Offset && s.Keep == o.Keep && slices.Equal(s.Volumes, o.Volumes)
}

// Period returns the interval that holds t. Days begin at midnight UTC and weeks on Monday, plus
// the offset.
func (s Schedule) Period(t time.Time) (start, end time.Time) {
	start = t.UTC().Add(-s.Offset).Truncate(s.Every).Add(s.Offset)
	return start, start.Add(s.Every)
}

// Schedule returns the schedule of that name, or nil. The pointer is into s.
func (s *State) Schedule(name string) *Schedule {
	for i := range s.Schedules {
		if s.Schedules[i].Name == name {
			return &s.Schedules[i]
		}
	}
	return nil
}

// Unschedule takes a volume out of all schedules, and removes those that have no other.
func (s *State) Unschedule(volume uuid.UUID) {
	for i, x := range s.Schedules {
		if slices.Contains(x.Volumes, volume) {
			s.Schedules[i].Volumes = slices.DeleteFunc(slices.Clone(x.Volumes), func(id uuid.UUID) bool { return id == volume })
		}
	}
	s.Schedules = slices.DeleteFunc(s.Schedules, func(x Schedule) bool { return len(x.Volumes) == 0 })
}

// A cluster keeps each schedule in a setting.
var scheduleList = settingList[Schedule, string]{
	prefix: "snapshot-schedule/", key: func(x *Schedule) string { return x.Name },
	resolve: func(s *meta.State, x *Schedule) bool {
		x.Volumes = slices.DeleteFunc(x.Volumes, func(id uuid.UUID) bool { return s.Volume(id) == nil })
		return len(x.Volumes) > 0
	},
}
