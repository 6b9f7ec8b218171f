package retention

import (
	"strings"
	"testing"
	"time"
	_ "time/tzdata"
)

func zone(t testing.TB, name string) *time.Location {
	t.Helper()
	z, err := time.LoadLocation(name)
	if err != nil {
		t.Fatal(err)
	}
	return z
}

func TestPeriodsAcrossDaylightSaving(t *testing.T) {
	const at = 2*time.Hour + 30*time.Minute
	berlin := zone(t, "Europe/Berlin")
	for name, c := range map[string]struct {
		rule       Rule
		from, want string
	}{
		"a skipped time":  {Rule{Every: Day, Offset: at, Zone: berlin}, "2026-03-28", "03-28 02:30+01, 03-29 03:00+02, 03-30 02:30+02"},
		"a repeated time": {Rule{Every: Day, Offset: at, Zone: berlin}, "2026-10-24", "10-24 02:30+02, 10-25 02:30+02, 10-26 02:30+01"},
		"a skipped hour":  {Rule{Every: time.Hour, Offset: at, Zone: berlin}, "2026-03-29", "03-29 01:30+01, 03-29 03:30+02"},
		"a repeated hour": {Rule{Every: time.Hour, Offset: at, Zone: berlin}, "2026-10-25", "10-25 02:30+02, 10-25 02:30+01, 10-25 03:30+01"},
		"six hours":       {Rule{Every: 6 * time.Hour, Offset: at, Zone: berlin}, "2026-10-25", "10-25 02:30+02, 10-25 08:30+01"},
		"weeks":           {Rule{Every: Week, Offset: at, Zone: berlin}, "2026-03-20", "03-23 02:30+01, 03-30 02:30+02"},
		"months":          {Rule{Tiers: Tiers{Monthly: 1, Yearly: 1}, Zone: berlin}, "2028-01-31", "02-01 00:00+01, 03-01 00:00+01, 04-01 00:00+02"},
		"years":           {Rule{Tiers: Tiers{Yearly: 1}, Offset: at, Zone: berlin}, "2040-12-31", "01-01 02:30+01"},
		"no midnight":     {Rule{Every: Day, Zone: zone(t, "America/Santiago")}, "2024-09-07", "09-07 00:00-04, 09-08 01:00-03, 09-09 00:00-03"},
		"a skipped day":   {Rule{Every: Day, Offset: at, Zone: zone(t, "Pacific/Apia")}, "2011-12-29", "12-29 02:30-10, 12-31 00:00+14, 12-31 02:30+14"},
		"an odd offset":   {Rule{Every: time.Hour, Zone: zone(t, "Asia/Kathmandu")}, "2026-01-01", "01-01 06:00+05, 01-01 07:00+05"},
	} {
		now, _ := time.Parse(time.DateOnly, c.from)
		var got []string
		for range strings.Count(c.want, ",") + 1 {
			_, now = c.rule.Period(now)
			got = append(got, now.In(c.rule.Zone).Format("01-02 15:04-07"))
		}
		if got := strings.Join(got, ", "); got != c.want {
			t.Errorf("%s: got %s, want %s", name, got, c.want)
		}
	}
}

// Periods divide time without gaps or overlaps, so that no snapshot is missed or taken twice.
func TestPeriodsPartitionAYear(t *testing.T) {
	for _, name := range []string{"America/New_York", "Australia/Lord_Howe", "Antarctica/Troll", "America/Havana", "Africa/Casablanca"} {
		for _, every := range []time.Duration{time.Hour, 2 * time.Hour, Day, Week} {
			for _, offset := range []time.Duration{0, 105 * time.Minute, 135 * time.Minute} {
				r := Rule{Every: every, Offset: offset, Zone: zone(t, name)}
				for start, end := r.Period(time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)); start.Year() < 2025; {
					for _, now := range []time.Time{start, start.Add(end.Sub(start) / 2), end.Add(-1)} {
						if from, to := r.Period(now); !from.Equal(start) || !to.Equal(end) || !to.After(now) {
							t.Fatalf("%s, every %s at %s: %s is in %s to %s, not %s to %s", name, every, offset, now, from, to, start, end)
						}
					}
					start = end
					_, end = r.Period(start)
				}
			}
		}
	}
}
