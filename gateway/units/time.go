package units

import (
	"fmt"
	"os"
	"regexp"
	"strconv"
	"strings"
	"time"
)

// loggedTime is a time with an optional weekday before it and zone abbreviation after it.
var loggedTime = regexp.MustCompile(`(?s)^(?:([A-Z]{3}) )?(.*?)(?: ([A-Z]{3,5}))?$`)

// ParseTime reads a past time: RFC 3339, a date and time or a time of today in the zone of now, or
// an age such as "10m" or "2h ago". It refuses a local time that daylight saving skips or repeats.
// It also reads @SECONDS, and the forms of logs if their zone is an offset, UTC or that of now.
func ParseTime(s string, now time.Time) (time.Time, error) {
	text := strings.TrimSpace(s)
	if age, err := ParseDuration(strings.TrimPrefix(strings.TrimSuffix(text, "ago"), "-")); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	if digits, ok := strings.CutPrefix(text, "@"); ok {
		if seconds, err := strconv.ParseUint(digits, 10, 33); err == nil { // a longer number is milliseconds
			return time.Unix(int64(seconds), 0).In(now.Location()), nil
		}
	}
	parts := loggedTime.FindStringSubmatch(strings.ToUpper(text))
	t, err := parseClock(s, parts[2], parts[3], now)
	if err == nil && parts[1] != "" && !strings.EqualFold(parts[1], t.Format("Mon")) {
		return time.Time{}, fmt.Errorf("invalid time %.80q: that date is a %s", s, t.Weekday())
	}
	return t, err
}

// parseClock reads text, which is the input s without its weekday and zone abbreviation.
func parseClock(s, text, abbreviation string, now time.Time) (time.Time, error) {
	if abbreviation == "UTC" || abbreviation == "GMT" {
		text, abbreviation = text+"Z", ""
	}
	if t, err := time.Parse("20060102T150405Z", text); err == nil && abbreviation == "" {
		return t, nil
	}
	if strings.Index(text, ":") <= len("15") {
		text = now.Format("2006-01-02T") + text
	} else if len(text) > len(time.DateOnly) && text[len(time.DateOnly)] == ' ' {
		text = strings.Replace(text, " ", "T", 1)
	}
	for _, layout := range []string{"2006-01-02T15:04:05", "2006-01-02T15:04"} { // seconds may have a fraction
		for _, zone := range []string{"Z07:00", " Z07:00", " -0700", "-0700", "-07", " -07"} {
			if t, err := time.Parse(layout+zone, text); err == nil && abbreviation == "" {
				return t, nil
			}
		}
		if wall, err := time.Parse(layout, text); err == nil {
			return inZone(wall, now.Location(), abbreviation)
		}
	}
	return time.Time{}, fmt.Errorf(`invalid time %.80q: use a form such as "2026-12-26 13:05", 13:05:30, 2026-12-26T12:05:00Z or "10m ago"`, s)
}

var meansUTC = regexp.MustCompile(`^:?((Etc/)?(UTC|GMT)[+-]?0*)?$`)

// inZone returns the time at which the clocks of a zone show what wall shows in UTC.
func inZone(wall time.Time, zone *time.Location, abbreviation string) (time.Time, error) {
	// Go falls back to UTC for a TZ that it cannot load, such as the POSIX rule CET-1CEST.
	if tz := os.Getenv("TZ"); zone == time.Local && zone.String() == "UTC" && !meansUTC.MatchString(tz) {
		return time.Time{}, fmt.Errorf("cannot read a local time with TZ=%q: use a zone name such as Europe/Berlin, or an offset such as +01:00", tz)
	}
	var found time.Time
	for _, near := range []time.Duration{-24 * time.Hour, 24 * time.Hour} {
		_, offset := wall.Add(near).In(zone).Zone()
		t := wall.Add(-time.Duration(offset) * time.Second).In(zone)
		if name, actual := t.Zone(); actual != offset || abbreviation != "" && !strings.EqualFold(name, abbreviation) {
			continue
		}
		if !found.IsZero() && !found.Equal(t) {
			return time.Time{}, fmt.Errorf("ambiguous time, because the clocks changed: use %s or %s", found.Format(time.RFC3339), t.Format(time.RFC3339))
		}
		found = t
	}
	if found.IsZero() && abbreviation != "" {
		return found, fmt.Errorf("invalid time: %s is not the local zone at that time: use an offset such as +01:00", abbreviation)
	} else if found.IsZero() {
		return found, fmt.Errorf("invalid time %s: the clocks skipped it", wall.Format(time.DateTime))
	}
	return found, nil
}
