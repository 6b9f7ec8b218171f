package units

import (
	"fmt"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

var durationTerm = regexp.MustCompile(`^([0-9.]+)\s*([a-zA-Z]+)\s*`)

var durationUnits = map[string]time.Duration{
	"ms msec": time.Millisecond, "s sec secs second seconds": time.Second, "m min mins minute minutes": time.Minute,
	"h hr hrs hour hours": time.Hour, "d day days": 24 * time.Hour, "w week weeks": 7 * 24 * time.Hour,
}

// ParseDuration reads what time.ParseDuration does, and also days, weeks, spelled-out units and
// spaces, as in "1d", "5min" or "1h 30m".
func ParseDuration(s string) (time.Duration, error) {
	rest := strings.TrimSpace(s)
	if d, err := time.ParseDuration(rest); err == nil {
		return d, nil
	}
	if rest != "" && strings.Trim(rest, "0123456789.") == "" {
		return 0, fmt.Errorf("invalid duration %q: add a unit, as in %[2]ss or %[2]smin, or %[2]sd for days", s, rest)
	}
	for total := 0.0; ; {
		term := durationTerm.FindStringSubmatch(rest)
		if term == nil || term[2] == "M" { // systemd reads M as months
			break
		}
		count, err := strconv.ParseFloat(term[1], 64)
		unit := durationUnit(strings.ToLower(term[2]))
		if total += count * float64(unit); err != nil || unit == 0 || total >= math.MaxInt64 {
			break
		}
		if rest = rest[len(term[0]):]; rest == "" {
			return time.Duration(math.Round(total)), nil
		}
	}
	return 0, fmt.Errorf("invalid duration %q: use a form such as 500ms, 30s, 5min, 1h or 1d", s)
}

func durationUnit(name string) time.Duration {
	for names, unit := range durationUnits {
		if slices.Contains(strings.Fields(names), name) {
			return unit
		}
	}
	return 0
}

// FormatDuration writes a duration as a person would type it, as in "1d" or "1h30m". ParseDuration
// reads the result back.
func FormatDuration(d time.Duration) string {
	if d <= 0 || d%time.Second != 0 {
		return d.String()
	}
	var text string
	for i, unit := range []time.Duration{24 * time.Hour, time.Hour, time.Minute, time.Second} {
		if d >= unit {
			text += fmt.Sprintf("%d%c", d/unit, "dhms"[i])
			d %= unit
		}
	}
	return text
}
