package siteclock

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"
)

const day = 24 * time.Hour

func TestEstimates(t *testing.T) {
	// All numbers are days from the true date.
	for name, c := range map[string]struct {
		local                 time.Duration
		peers, stores         []time.Duration
		earliest, now, latest time.Duration
		doubts                int
	}{
		"alone":                       {400, nil, nil, 400, 400, 400, 0},
		"all agree":                   {0, []time.Duration{0, 0}, []time.Duration{0}, 0, 0, 0, 0},
		"ahead of two peers":          {400, []time.Duration{0, 0}, nil, 0, 0, 0, 2},
		"behind a peer and the store": {-400, []time.Duration{0}, []time.Duration{0}, 0, 0, 0, 2},
		"a peer is wrong":             {0, []time.Duration{0, -400}, []time.Duration{0}, 0, 0, 0, 0},
		"two peers are wrong":         {0, []time.Duration{400, -400}, nil, 0, 0, 0, 0},
		"ahead of the only peer":      {400, []time.Duration{0}, nil, 0, 400, 400, 1},
		"ahead of the store":          {400, nil, []time.Duration{0}, 0, 400, 400, 1},
		"behind the store":            {-400, nil, []time.Duration{0}, -400, -400, 0, 1},
		"all nodes are ahead":         {400, []time.Duration{400, 400}, []time.Duration{0}, 0, 400, 400, 1},
		"a mirror is wrong":           {0, nil, []time.Duration{0, -400}, 0, 0, 0, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			clock := new(Clock)
			clock.Shift(c.local * day)
			for i, d := range c.peers {
				clock.NotePeer(fmt.Sprint("peer", i), time.Now().Add(d*day))
			}
			for i, d := range c.stores {
				clock.NoteStore(fmt.Sprint("store", i), time.Now().Add(d*day))
			}
			time.Sleep(time.Hour)
			got := [3]time.Duration{time.Until(clock.Earliest()), time.Until(clock.Now()), time.Until(clock.Latest())}
			if got != [3]time.Duration{c.earliest * day, c.now * day, c.latest * day} || len(clock.Doubts()) != c.doubts {
				t.Errorf("%s: %v, doubts %v", name, got, clock.Doubts())
			}
		})
	}
}

func TestStepOfTheLocalClock(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := new(Clock)
		c.NoteStore("store", time.Now().Add(-Tolerance))
		if !c.Earliest().Equal(time.Now()) {
			t.Errorf("a small difference counts: %v", c.Earliest())
		}
		if c.Shift(400 * day); c.Earliest().After(time.Now()) || c.Doubts() != nil {
			t.Errorf("before the next reading: %v, %v", c.Earliest(), c.Doubts())
		}
		if c.NoteStore("store", time.Now()); len(c.Doubts()) != 1 || c.Doubts()[0] != (Difference{"store", -400 * day}) {
			t.Errorf("after it: %v", c.Doubts())
		}
		if c.Shift(0); c.Doubts() != nil || !c.Latest().Equal(time.Now()) {
			t.Errorf("after the correction: %v, %v", c.Latest(), c.Doubts())
		}
		c.NoteStore("store", time.Now().Add(-day))
		if time.Sleep(maxAge + 1); c.Doubts() != nil {
			t.Errorf("an old reading counts: %v", c.Doubts())
		}
		if c.Await(true); !c.Earliest().IsZero() {
			t.Errorf("before the peers are asked: %v", c.Earliest())
		}
	})
}
