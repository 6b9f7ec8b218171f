package retention

import (
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"
)

// run takes a snapshot in each period from now until end, and prunes after each.
func run(r Rule, taken []time.Time, now, end time.Time) []time.Time {
	for ; now.Before(end); _, now = r.Period(now) {
		taken = append(taken, now)
		for _, i := range slices.Backward(r.Expired(taken, now)) {
			taken = slices.Delete(taken, i, i+1)
		}
	}
	return taken
}

func date(year int, month time.Month, day int) time.Time {
	return time.Date(year, month, day, 12, 0, 0, 0, time.UTC)
}

func wantKept(t *testing.T, r Rule, taken []time.Time, want string) {
	t.Helper()
	var got []string
	for _, at := range taken {
		got = append(got, at.In(r.Zone).Format("06-01-02T15:04"))
	}
	if !slices.Equal(got, strings.Fields(want)) {
		t.Errorf("got  %s\nwant %s", got, strings.Fields(want))
	}
}

func TestTiersKeepTheSnapshotsAtTheLocalTime(t *testing.T) {
	r := Rule{Every: time.Hour, Offset: 150 * time.Minute, Zone: zone(t, "Europe/Berlin"), Tiers: Tiers{Hourly: 2, Daily: 3, Weekly: 2, Monthly: 3, Yearly: 2}}
	wantKept(t, r, run(r, nil, date(2025, 12, 20), date(2026, 10, 26)), `
		25-12-20T13:00 26-01-01T02:30 26-08-01T02:30 26-09-01T02:30 26-10-01T02:30 26-10-19T02:30
		26-10-24T02:30 26-10-25T02:30 26-10-26T02:30 26-10-26T11:30 26-10-26T12:30`)
}

func TestDowntimeAndWrongClocksExpireLittle(t *testing.T) {
	r := Rule{Every: Day, Zone: time.UTC, Tiers: Tiers{Daily: 3, Monthly: 2}}
	before := run(r, nil, date(2026, 1, 1), date(2026, 3, 10))
	wantKept(t, r, before, "26-02-01T00:00 26-03-01T00:00 26-03-08T00:00 26-03-09T00:00 26-03-10T00:00")

	// A clock that is far ahead is the same as downtime: each tier loses one.
	ahead := run(r, slices.Clone(before), date(2090, 1, 1), date(2090, 1, 1).Add(time.Hour))
	wantKept(t, r, ahead, "26-03-01T00:00 26-03-09T00:00 26-03-10T00:00 90-01-01T12:00")
	wantKept(t, r, run(r, ahead, date(2026, 3, 11), date(2026, 3, 12)), "26-03-01T00:00 26-03-10T00:00 90-01-01T12:00 26-03-11T12:00 26-03-12T00:00")

	behind := run(r, slices.Clone(before), date(1970, 1, 1), date(1970, 6, 1))
	if !slices.Equal(behind[:len(before)], before) || len(behind) > 2*r.Most() {
		t.Errorf("after months with a clock that is behind: %v", behind)
	}
	wantKept(t, r, run(r, behind, date(2026, 3, 11), date(2026, 3, 11).Add(time.Hour)), "26-02-01T00:00 26-03-01T00:00 26-03-09T00:00 26-03-10T00:00 26-03-11T12:00")
}

func TestLatestCountsInOrderOfTaking(t *testing.T) {
	taken := []time.Time{date(2090, 1, 1), date(2026, 1, 1), date(1970, 1, 1)}
	if got := (Rule{Every: Day, Latest: 2}).Expired(taken, taken[2]); !slices.Equal(got, []int{0}) {
		t.Errorf("expired: %v", got)
	}
}

func TestRandomHistories(t *testing.T) {
	rng, z := rand.New(rand.NewPCG(1, 1)), zone(t, "America/New_York")
	for range 300 {
		n := func() int { return rng.IntN(2) * rng.IntN(6) }
		r := Rule{Offset: time.Duration(rng.IntN(96)) * 15 * time.Minute, Zone: z, Latest: n(), Tiers: Tiers{n(), n(), n(), n(), n()}}
		var all, stepwise []time.Time
		now := date(2026, 1, 1)
		for range 60 {
			now = now.Add(time.Duration(1+rng.IntN(1<<rng.IntN(19))) * time.Minute)
			all, stepwise = append(all, now), run(r, stepwise, now, now.Add(1))
		}
		// Pruning late or in parts, as after a crash, has the same result.
		if late := run(r, slices.Clone(all[:len(all)-1]), now, now.Add(1)); !slices.Equal(late, stepwise) || len(late) > r.Most() {
			t.Fatalf("%+v keeps %v, but %v if it prunes once", r, stepwise, late)
		}
		if wide := r.Covering(all, now); wide.Expired(all, now) != nil || wide.Tiers.shortest() != r.Tiers.shortest() || r.Covering(stepwise, now) != r {
			t.Fatalf("%+v does not cover for %+v", wide, r)
		}
	}
}

func TestCoveringFindsTheLongerTiers(t *testing.T) {
	exported := Rule{Every: Day, Zone: time.UTC, Tiers: Tiers{Daily: 7}}
	later, now := exported, date(2026, 12, 20)
	later.Monthly = 12
	taken := run(later, nil, date(2025, 1, 1), now)
	if got := exported.Covering(taken, now).Tiers; got != (Tiers{Daily: 7, Monthly: 11, Yearly: 1}) {
		t.Errorf("%+v", got)
	}
}
