// Package retention says when a snapshot schedule is due, and which of its snapshots have expired.
// It reads no clock and keeps no state, so every node reaches the same answer.
package retention

import (
	"fmt"
	"slices"
	"time"
)

// Tiers says how many periods of each length keep their first snapshot. Periods without a snapshot
// do not count, so downtime expires nothing.
type Tiers struct {
	Hourly  int `json:"hourly,omitempty"`
	Daily   int `json:"daily,omitempty"`
	Weekly  int `json:"weekly,omitempty"`
	Monthly int `json:"monthly,omitempty"`
	Yearly  int `json:"yearly,omitempty"`
}

type tier struct {
	unit
	count *int
}

// all lists the tiers, the shortest first.
func (t *Tiers) all() []tier {
	return []tier{
		{unit{length: time.Hour}, &t.Hourly}, {unit{length: Day}, &t.Daily}, {unit{length: Week}, &t.Weekly},
		{unit{months: 1}, &t.Monthly}, {unit{months: 12}, &t.Yearly},
	}
}

// fromShortest leaves out the tiers below the shortest one in use.
func (t *Tiers) fromShortest() []tier {
	all := t.all()
	for len(all) > 0 && *all[0].count == 0 {
		all = all[1:]
	}
	return all
}

func (t Tiers) shortest() unit {
	if all := t.fromShortest(); len(all) > 0 {
		return all[0].unit
	}
	return unit{length: Day}
}

// Interval returns the length of the shortest period in use, or a day if there is none. It is 0 for
// months and years.
func (t Tiers) Interval() time.Duration { return t.shortest().length }

// Rule is the timing and the retention of a schedule.
type Rule struct {
	Every time.Duration // between snapshots; 0: one in each period of the shortest tier
	// Offset delays the start of all periods. With a Zone, it is the local time at which days begin.
	Offset time.Duration
	Zone   *time.Location // nil: UTC
	Latest int            // how many of the snapshots taken last are kept
	// WholePeriods makes Latest count periods that have snapshots, so that a further snapshot in a
	// period displaces none.
	WholePeriods bool
	Tiers
}

// Most returns how many snapshots the rule keeps at most, while the clock is right and no
// period has several.
func (r Rule) Most() int {
	return max(1, r.Latest) + r.Hourly + r.Daily + r.Weekly + r.Monthly + r.Yearly
}

// CheckCounts says what is wrong with the numbers of snapshots to keep.
func (r Rule) CheckCounts(limit int) error {
	for _, n := range []int{r.Latest, r.Hourly, r.Daily, r.Weekly, r.Monthly, r.Yearly} {
		if n < 0 || n > limit || r.Latest == 0 && r.Tiers == (Tiers{}) {
			return fmt.Errorf("cannot keep %d snapshots: use 1 to %d", n, limit)
		}
	}
	return nil
}

// Expired returns the indexes of the snapshots that the rule does not keep, in ascending order. taken
// has their times, in the order in which they were taken; the two differ after a step of the clock.
//
// The last one is always kept. With tiers, so are those from periods after now, and they use up no
// tier's count: either the clock was wrong then, or it is now.
func (r Rule) Expired(taken []time.Time, now time.Time) (expired []int) {
	keep := make([]bool, len(taken))
	for i := r.oldestOfLatest(taken); i < len(taken); i++ {
		keep[i] = true
	}
	if r.Tiers != (Tiers{}) {
		past, future := r.byTime(taken, now)
		for _, i := range future {
			keep[i] = true
		}
		for _, t := range r.all() {
			for _, i := range r.firsts(t.unit, taken, past, *t.count) {
				keep[i] = true
			}
		}
	}
	for i := range taken {
		if !keep[i] {
			expired = append(expired, i)
		}
	}
	return expired
}

// oldestOfLatest returns the index of the first snapshot that Latest keeps.
func (r Rule) oldestOfLatest(taken []time.Time) int {
	i := len(taken)
	for n := max(1, r.Latest); n > 0 && i > 0; n-- {
		if i--; r.WholePeriods {
			start, end := r.Period(taken[i])
			for i > 0 && !taken[i-1].Before(start) && taken[i-1].Before(end) {
				i--
			}
		}
	}
	return i
}

// byTime returns the indexes of taken in order of time, divided at the end of the current period.
func (r Rule) byTime(taken []time.Time, now time.Time) (past, future []int) {
	_, end := r.Period(now)
	for i, t := range taken {
		if t.Before(end) {
			past = append(past, i)
		} else {
			future = append(future, i)
		}
	}
	slices.SortStableFunc(past, func(i, j int) int { return taken[i].Compare(taken[j]) })
	return past, future
}

// firsts returns the first snapshot of each of the last n periods that have one, the latest first.
func (r Rule) firsts(u unit, taken []time.Time, byTime []int, n int) (firsts []int) {
	for len(byTime) > 0 && len(firsts) < n {
		start, _ := r.period(u, taken[byTime[len(byTime)-1]])
		first, _ := slices.BinarySearchFunc(byTime[:len(byTime)-1], start, func(i int, t time.Time) int { return taken[i].Compare(t) })
		firsts, byTime = append(firsts, byTime[first]), byTime[:first]
	}
	return firsts
}

// Covering returns the rule with its counts raised so that none of the snapshots has expired. Each
// goes to the longest tier in whose period it is the first, because that keeps it longest. Period
// does not change.
func (r Rule) Covering(taken []time.Time, now time.Time) Rule {
	past, _ := r.byTime(taken, now)
	for _, t := range slices.Backward(r.fromShortest()) {
		expired := r.Expired(taken, now)
		for n, i := range r.firsts(t.unit, taken, past, len(past)) {
			if _, found := slices.BinarySearch(expired, i); found {
				*t.count = n + 1
			}
		}
	}
	if expired := r.Expired(taken, now); len(expired) > 0 {
		r.Latest = len(taken) - expired[0]
	}
	return r
}
