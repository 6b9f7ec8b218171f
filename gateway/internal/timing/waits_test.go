package timing

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/latency"
)

var testVolume = uuid.UUID{1}

func reads(session uint16, c latency.Commands) Commands {
	return Commands{Volume: testVolume, Initiator: "host", Session: session, Kind: latency.Read, Commands: c}
}

func stuck(age time.Duration) (c latency.Commands) {
	c.Waiting.Observe(age)
	return c
}

func TestWaits(t *testing.T) {
	const never = 0
	bucket := func(advancing bool) []Owned {
		return []Owned{{Volume: testVolume, Reads: Obstacle{api.CauseS3, advancing}}}
	}
	for _, c := range []struct {
		name      string
		at        func(age time.Duration) step
		stalledAt time.Duration
		cause     string
	}{
		{"a hung command", func(age time.Duration) step {
			return step{Commands: []Commands{reads(1, stuck(age))}, Volumes: bucket(false)}
		}, 20 * time.Second, api.CauseS3},
		{"hits beside it", func(age time.Duration) step {
			x := stuck(age)
			x.Served = 1000
			return step{Commands: []Commands{reads(1, x)}, Volumes: bucket(false)}
		}, 20 * time.Second, api.CauseS3},
		{"a queue that moves", func(age time.Duration) step {
			x := stuck(age)
			x.Served, x.ServedSlowly = 1, 1
			return step{Commands: []Commands{reads(1, x)}, Volumes: bucket(false)}
		}, never, ""},
		{"a link that moves", func(age time.Duration) step {
			return step{Commands: []Commands{reads(1, stuck(age))}, Volumes: bucket(age%(6*time.Second) == 0)}
		}, never, ""},
		{"attempts that stall after their first bytes", func(age time.Duration) step {
			return step{Commands: []Commands{reads(1, stuck(age))}, Volumes: bucket(age%(16*time.Second) == 0)}
		}, 22 * time.Second, api.CauseS3},
		{"BUSY at once, every 8 s, from an owner that says nothing", func(age time.Duration) step {
			if age%(8*time.Second) != Step {
				return step{}
			}
			return step{Commands: []Commands{reads(1, latency.Commands{Deferred: 1})}}
		}, 26 * time.Second, api.CauseNode},
		{"BUSY for a part of a deep queue", func(time.Duration) step {
			return step{Commands: []Commands{reads(1, latency.Commands{Deferred: 100, Served: 1})}}
		}, never, ""},
		{"a host that takes no data", func(age time.Duration) step {
			x := stuck(age)
			x.WaitingInTransfer = 1
			return step{Commands: []Commands{reads(1, x)}, Volumes: bucket(true)}
		}, 20 * time.Second, api.CauseHostLink},
		{"a host that changed paths just before", func(age time.Duration) step {
			if age == Step {
				return step{Commands: []Commands{reads(2, latency.Commands{Served: 1})}}
			}
			return step{Commands: []Commands{reads(1, stuck(age-1500*time.Millisecond))}, Volumes: bucket(false)}
		}, 22 * time.Second, api.CauseS3},
		{"a host that has changed paths", func(age time.Duration) step {
			s := step{Commands: []Commands{reads(1, stuck(age))}}
			if age == 6*time.Second {
				s.Commands = append(s.Commands, reads(2, latency.Commands{Served: 1}))
			}
			return s
		}, never, ""},
	} {
		var w waits
		var got Wait
		var stalledAt time.Duration
		for age := Step; age <= 2*time.Minute && stalledAt == never; age += Step {
			w.advance(time.Unix(0, 0).Add(age), []*step{new(c.at(age))})
			for key, f := range w.flows {
				if f.describe(key).Stalled {
					got, stalledAt = f.describe(key), age
				}
			}
		}
		if stalledAt != c.stalledAt || got.Cause != c.cause {
			t.Errorf("%s: stalled after %v by %q, want %v and %q", c.name, stalledAt, got.Cause, c.stalledAt, c.cause)
		}
		for range retryGap/Step + 1 {
			w.advance(time.Unix(1000, 0), nil)
		}
		if len(w.flows) > 0 || len(w.served) > 0 {
			t.Errorf("%s: an idle host is remembered", c.name)
		}
	}
}
