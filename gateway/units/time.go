package units

import (
	"fmt"
	"strings"
	"time"
)

// ParseTime reads a past time: RFC 3339, a date and time or a time of today in the zone of now, or
// an age such as "10m" or "2h ago". It refuses a local time that daylight saving skips or repeats.
func ParseTime(s string, now time.Time) (time.Time, error) {
	text := strings.TrimSpace(s)
	if age, err := ParseDuration(strings.TrimPrefix(strings.TrimSuffix(text, "ago"), "-")); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	text = strings.Replace(strings.ToUpper(text), " ", "T", 1)
	if strings.Index(text, ":") <= len("15") {
		text = now.Format("2006-01-02T") + text
	}
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04"} { // seconds may have a fraction
		for _, zone := range []string{"Z07:00", " Z07:00", " -0700", " UTC"} {
			if t, err := time.Parse(layout+zone, text); err == nil {
				return t, nil
			}
		}
		if wall, err := time.Parse(layout, text); err == nil {
			return inZone(wall, now.Location())
		}
	}
	return time.Time{}, fmt.Errorf(`invalid time %.80q: use a form such as "2026-12-26 13:05", 13:05:30, 2026-12-26T12:05:00Z or "10m ago"`, s)
}

// inZone returns the time at which the clocks of a zone show what wall shows in UTC.
func inZone(wall time.Time, zone *time.Location) (time.Time, error) {
	var found time.Time
	for _, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := wall.Add(near).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if _, actual := t.Zone(); actual != offset {
			continue
		}
		if !found.IsZero() && !found.Equal(t) {
			return time.Time{}, fmt.Errorf("ambiguous time, because the clocks changed: use %s or %s", found.Format(time.RFC3339), t.Format(time.RFC3339))
		}
		found = t
	}
	if found.IsZero() {
		return found, fmt.Errorf("invalid time %s: the clocks skipped it", wall.Format(time.DateTime))
	}
	return found, nil
}
