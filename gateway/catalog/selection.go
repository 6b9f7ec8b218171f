package catalog

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/units"
)

// maxTerms bounds the labels of a selection.
const maxTerms = 16

// Selection chooses the volumes of a schedule, present and future. The zero value chooses all. It
// needs format level 5, and is replaced, never modified.
type Selection struct {
	Prefix string `json:"prefix,omitempty"`
	// A volume must have all of Labels, and none of ExcludeLabels. Each is KEY or KEY=VALUE.
	Labels        []string `json:"labels,omitempty"`
	ExcludeLabels []string `json:"exclude_labels,omitempty"`
}

// Matches reports whether a volume with that name and those labels is chosen.
func (c *Selection) Matches(name string, labels map[string]string) bool {
	has := func(term string) bool {
		key, want, exact := strings.Cut(term, "=")
		value, found := labels[key]
		return found && (!exact || value == want)
	}
	return strings.HasPrefix(name, c.Prefix) && !slices.ContainsFunc(c.ExcludeLabels, has) &&
		!slices.ContainsFunc(c.Labels, func(term string) bool { return !has(term) })
}

func (c *Selection) equal(o *Selection) bool {
	return c == o || c != nil && o != nil && c.Prefix == o.Prefix && slices.Equal(c.Labels, o.Labels) && slices.Equal(c.ExcludeLabels, o.ExcludeLabels)
}

func (s Schedule) checkSelection() error {
	c := s.Select
	switch {
	case c == nil && s.History != 0:
		return errors.New(`--history needs --label, --prefix or --all: for named volumes, use "isergate volume set --history"`)
	case c == nil:
		return nil
	case s.History != 0 && (s.History < time.Minute || s.History > cache.MaxHistory):
		return fmt.Errorf("invalid history %s: use 1m to %s", units.FormatDuration(s.History), units.FormatDuration(cache.MaxHistory))
	case c.Prefix != "" && !volumeName.MatchString(c.Prefix):
		return fmt.Errorf("invalid prefix %.80q: use the beginning of a volume name, without wildcards", c.Prefix)
	case len(c.Labels)+len(c.ExcludeLabels) > maxTerms:
		return fmt.Errorf("too many labels: select by at most %d", maxTerms)
	}
	for _, term := range slices.Concat(c.Labels, c.ExcludeLabels) {
		key, value, _ := strings.Cut(term, "=")
		if err := CheckLabels(map[string]string{key: value}); err != nil {
			return err
		}
	}
	return nil
}

// Covers reports whether a schedule names or selects a volume, which may be nil. It selects none that
// is deleted or still being imported.
func (s *State) Covers(x *Schedule, v *Volume) bool {
	switch {
	case v == nil:
		return false
	case x.Select == nil:
		return slices.Contains(x.Volumes, v.ID)
	}
	return !v.Trashed() && v.Deleting == nil && !v.InFirstImport() && x.Select.Matches(v.Name, s.Labels[v.ID])
}

// Covered returns a new list of the volumes that a schedule covers now.
func (s *State) Covered(x *Schedule) (ids []uuid.UUID) {
	if x.Select == nil {
		return slices.Clone(x.Volumes)
	}
	for i := range s.Volumes {
		if v := &s.Volumes[i]; s.Covers(x, v) {
			ids = append(ids, v.ID)
		}
	}
	return ids
}

// ScheduledHistory returns the longest history that a schedule gives a volume, and that schedule.
func (s *State) ScheduledHistory(volume uuid.UUID) (keep time.Duration, schedule string) {
	for i := range s.Schedules {
		if x := &s.Schedules[i]; x.History > keep && s.Covers(x, s.VolumeByID(volume)) {
			keep, schedule = x.History, x.Name
		}
	}
	return keep, schedule
}
