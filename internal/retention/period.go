package retention

import (
	"sort"
	"time"
)

// Lengths of periods in local time.
const (
	Day  = 24 * time.Hour
	Week = 7 * Day
)

// A unit divides time into periods: of a fixed length, or else of a number of months.
type unit struct {
	length time.Duration
	months int
}

// floor returns the start of the period that holds t, in a calendar without daylight saving.
// Weeks begin on Monday.
func (u unit) floor(t time.Time) time.Time {
	if u.months == 0 {
		return t.Truncate(u.length)
	}
	return time.Date(t.Year(), t.Month()-(t.Month()-1)%time.Month(u.months), 1, 0, 0, 0, 0, time.UTC)
}

func (u unit) next(start time.Time) time.Time { return start.AddDate(0, u.months, 0).Add(u.length) }

// Period returns the interval that holds t. A schedule takes one snapshot in each.
func (r Rule) Period(t time.Time) (start, end time.Time) {
	u := unit{length: r.Every}
	if r.Every == 0 {
		u = r.Tiers.shortest()
	}
	return r.period(u, t)
}

func (r Rule) period(u unit, t time.Time) (start, end time.Time) {
	if t = t.UTC(); r.Zone == nil {
		start = u.floor(t.Add(-r.Offset))
		return start.Add(r.Offset), u.next(start).Add(r.Offset)
	}
	if u.months == 0 && u.length <= time.Hour {
		return r.shortPeriod(u.length, t)
	}
	local := u.floor(t.Add(r.zoneOffset(t) - r.Offset))
	// In a repeated hour, the next period may have begun although the clock shows an earlier time.
	for end = r.reaches(local.Add(r.Offset)); !end.After(t); {
		local = u.next(local)
		start, end = end, r.reaches(local.Add(r.Offset))
	}
	return start, end
}

// shortPeriod begins a period whenever the local clock shows a matching time, so a repeated hour
// has its periods twice.
func (r Rule) shortPeriod(length time.Duration, t time.Time) (start, end time.Time) {
	const near = 2
	for _, offset := range []time.Duration{r.zoneOffset(t.Add(-near * length)), r.zoneOffset(t.Add(near * length))} {
		floor := t.Add(offset - r.Offset).Truncate(length).Add(r.Offset - offset)
		for i := time.Duration(-near); i <= near; i++ {
			switch at := floor.Add(i * length); {
			case r.zoneOffset(at) != offset:
			case !at.After(t) && at.After(start):
				start = at
			case at.After(t) && (end.IsZero() || at.Before(end)):
				end = at
			}
		}
	}
	return start, end
}

// reaches returns the first instant at which the local clock shows the given time or a later one.
// time.Date leaves its choice open for times that are skipped or repeated.
func (r Rule) reaches(local time.Time) time.Time {
	before, after := r.zoneOffset(local.Add(-Day)), r.zoneOffset(local.Add(Day))
	for _, offset := range []time.Duration{before, after} {
		if at := local.Add(-offset); r.zoneOffset(at) == offset {
			return at
		}
	}
	second := func(i int) time.Time { return local.Add(time.Duration(i)*time.Second - after) }
	return second(sort.Search(int((after - before).Seconds()), func(i int) bool { return r.zoneOffset(second(i)) == after }))
}

func (r Rule) zoneOffset(t time.Time) time.Duration {
	_, seconds := t.In(r.Zone).Zone()
	return time.Duration(seconds) * time.Second
}
