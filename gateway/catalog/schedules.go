package catalog

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"sync"
	"time"
	_ "time/tzdata" // for machines that have none

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/retention"
)

// Limits of snapshot schedules.
const (
	MaxSchedules = 4 * MaxVolumes
	// MaxScheduled bounds what all schedules of a volume keep. It leaves room for manual snapshots.
	MaxScheduled = 480
	// MaxScheduledLevel4 replaces it from format level 4 on.
	MaxScheduledLevel4 = 4000

	maxScheduleName = 40 // a snapshot's name adds the time
	maxInterval     = 366 * 24 * time.Hour
)

// Schedule takes snapshots of a group of volumes, and deletes those that have expired.
type Schedule struct {
	Name    string        `json:"name"`
	Volumes []uuid.UUID   `json:"volumes"`  // empty only with Select; replaced, never modified
	Every   time.Duration `json:"every_ns"` // with a Zone, 0 is the period of the shortest tier
	Offset  time.Duration `json:"offset_ns"`
	Keep    int           `json:"keep"`

	// These need format level 4. With a Zone, Offset is a local time of day.
	Zone  string `json:"zone,omitempty"`
	Tiers Tiers  `json:"tiers,omitzero"`

	// These need format level 5. Selected volumes form no group, and keep a history of at least History.
	Select  *Selection    `json:"select,omitempty"`
	History time.Duration `json:"history_ns,omitempty"`

	// Spared needs format level 6. Equal ignores it.
	Spared Spared `json:"spared,omitzero"`
}

// Tiers says how many periods of each length keep their first snapshot.
type Tiers = retention.Tiers

// Check says what is wrong with a schedule's name and numbers. It does not look the zone up: a
// catalogue must open on a host that lacks it.
func (s Schedule) Check() error {
	if err := s.checkSelection(); err != nil {
		return err
	}
	switch {
	case !volumeName.MatchString(s.Name) || len(s.Name) > maxScheduleName:
		return fmt.Errorf("invalid schedule name %.80q: use 1 to %d letters, digits, dots, underscores and dashes, the first a letter or digit", s.Name, maxScheduleName)
	case s.Keep == 0 && s.Tiers == Tiers{}: // before the interval, which a tier would have implied
		return s.inUTC().CheckCounts(MaxScheduledLevel4)
	case s.Zone != "":
		if err := s.checkCalendar(); err != nil {
			return err
		}
	case s.Tiers != Tiers{}:
		return errors.New("a schedule with tiers needs a time zone")
	case s.Every < time.Second || s.Every > maxInterval || s.Every%time.Second != 0:
		return fmt.Errorf("invalid interval %s: use whole seconds, from 1s to 366d", units.FormatDuration(s.Every))
	case s.Offset < 0 || s.Offset >= s.Every || s.Offset%time.Second != 0:
		return fmt.Errorf("invalid offset %s: use whole seconds, below the interval", units.FormatDuration(s.Offset))
	}
	return s.inUTC().CheckCounts(MaxScheduledLevel4)
}

func (s Schedule) checkCalendar() error {
	divides := func(unit, d time.Duration) bool { return s.Every > 0 && s.Every%unit == 0 && d%s.Every == 0 }
	switch tier := s.Tiers.Interval(); {
	case s.Offset < 0 || s.Offset >= retention.Day || s.Offset%time.Minute != 0:
		return fmt.Errorf("invalid time of day %s: use whole minutes, below 24h", units.FormatDuration(s.Offset))
	case s.Every != 0 && s.Every != retention.Week && !divides(time.Second, time.Hour) && !divides(time.Hour, retention.Day):
		return fmt.Errorf("invalid interval %s: with tiers, --at or --time-zone, use a divisor of 1h, whole hours that divide 1d, or 1w", units.FormatDuration(s.Every))
	case s.Tiers != Tiers{} && tier != 0 && s.Every > tier:
		return fmt.Errorf("an interval of %s cannot fill a tier that keeps one snapshot every %s: omit --every", units.FormatDuration(s.Every), units.FormatDuration(tier))
	}
	return nil
}

// Equal reports whether two schedules are the same.
func (s Schedule) Equal(o Schedule) bool {
	return s.Name == o.Name && s.Zone == o.Zone && s.inUTC() == o.inUTC() && slices.Equal(s.Volumes, o.Volumes) &&
		s.Select.equal(o.Select) && s.History == o.History
}

// Most returns how many snapshots the schedule keeps of each volume.
func (s Schedule) Most() int { return s.inUTC().Most() }

func (s Schedule) inUTC() retention.Rule {
	return retention.Rule{Every: s.Every, Offset: s.Offset, Latest: s.Keep, Tiers: s.Tiers}
}

// Rule returns the schedule's timing and retention. If this host lacks the zone, it returns an error
// and the rule in UTC.
func (s Schedule) Rule() (r retention.Rule, err error) {
	if r = s.inUTC(); s.Zone != "" {
		r.Zone, err = loadZone(s.Zone)
	}
	return r, err
}

// zones caches locations by name, because each lookup reads a file.
var zones sync.Map

// hostZone matches the names in a host's database that differ between hosts, or count leap seconds.
var hostZone = regexp.MustCompile(`^(Local|localtime|posixrules|(posix|right)/.*)$`)

var zoneWord = regexp.MustCompile(`[a-z]+`)

// findZone returns nil unless name is the same zone on every host.
func findZone(name string) *time.Location {
	zone, err := time.LoadLocation(name)
	if err != nil || hostZone.MatchString(name) || path.Clean(name) != name {
		return nil
	}
	return zone
}

func loadZone(name string) (*time.Location, error) {
	if zone, ok := zones.Load(name); ok {
		return zone.(*time.Location), nil
	}
	zone := findZone(name)
	if zone == nil {
		capitalized := zoneWord.ReplaceAllStringFunc(strings.ToLower(name), func(w string) string { return strings.ToUpper(w[:1]) + w[1:] })
		for _, guess := range []string{capitalized, strings.ToUpper(name)} {
			if findZone(guess) != nil {
				return nil, fmt.Errorf("unknown time zone %.80q: names are case-sensitive, so use %s", name, guess)
			}
		}
		return nil, fmt.Errorf("unknown time zone %.80q: use an IANA name, such as Europe/Berlin or UTC", name)
	}
	zones.Store(name, zone)
	return zone, nil
}

// Period returns the interval that holds t. Days begin at midnight and weeks on Monday, plus the
// offset.
func (s Schedule) Period(t time.Time) (start, end time.Time) {
	rule, _ := s.Rule() // the scheduler reports an unknown zone
	return rule.Period(t)
}

// ScheduledLimit returns how many snapshots the schedules of one volume may keep in all.
func (s *State) ScheduledLimit() int {
	if s.Level >= meta.LevelFormat4 {
		return MaxScheduledLevel4
	}
	return MaxScheduled
}

// Schedule returns the schedule of that name, or nil. The pointer is into s.
func (s *State) Schedule(name string) *Schedule {
	return firstMatch(s.Schedules, func(x *Schedule) bool { return x.Name == name })
}

// Unschedule takes a volume out of all schedules, and removes those that have no other.
func (s *State) Unschedule(volume uuid.UUID) {
	for i, x := range s.Schedules {
		if slices.Contains(x.Volumes, volume) {
			s.Schedules[i].Volumes = slices.DeleteFunc(slices.Clone(x.Volumes), func(id uuid.UUID) bool { return id == volume })
		}
	}
	s.Schedules = slices.DeleteFunc(s.Schedules, func(x Schedule) bool { return len(x.Volumes) == 0 && x.Select == nil })
}

// A cluster keeps each schedule in a setting.
var scheduleList = settingList[Schedule, string]{
	prefix: "snapshot-schedule/", key: func(x *Schedule) string { return x.Name },
	equal: func(a, b *Schedule) bool { return a.Equal(*b) && a.Spared == b.Spared },
	resolve: func(s *meta.State, x *Schedule) bool {
		x.Volumes = slices.DeleteFunc(x.Volumes, func(id uuid.UUID) bool { return s.Volume(id) == nil })
		return len(x.Volumes) > 0 || x.Select != nil
	},
}
