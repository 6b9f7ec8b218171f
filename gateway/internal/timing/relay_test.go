package timing

import (
	"encoding/json"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/latency"
)

func newRelay() *Relay { return &Relay{Board: NewBoard(), fetched: map[uuid.UUID]int64{}} }

func busyStep(index int64) *step {
	c := latency.Commands{Served: 20}
	c.Ended.Observe(time.Millisecond)
	return &step{Index: index, Commands: []Commands{reads(1, c)}}
}

// A peer's steps arrive a second late, and its clock may be wrong. Every point must have their load once.
func TestNewestPointIsComplete(t *testing.T) {
	for _, skew := range []int64{0, 1000} {
		synctest.Test(t, func(t *testing.T) {
			r := newRelay()
			for i := range 10 {
				time.Sleep(time.Until(endOf(indexAt(time.Now()) + 1)))
				index := indexAt(time.Now())
				r.Board.addOwn(&step{Index: index})
				if i > 0 {
					time.Sleep(time.Second)
					points := r.Board.Charts(testVolume).Points
					if newest := points[len(points)-1]; newest.ReadIOPS != 10 {
						t.Fatalf("skew %d, step %d: %+v", skew, i, newest)
					}
				}
				text, _ := json.Marshal(reply{index + skew, []*step{busyStep(index + skew)}})
				if err := r.receive(uuid.UUID{2}, text); err != nil {
					t.Fatal(err)
				}
			}
		})
	}
}

func TestIdleNodeSendsNothing(t *testing.T) {
	r := newRelay()
	for _, s := range []*step{{}, busyStep(1), {}, {}, {}} {
		r.publish(s)
	}
	if steps, _ := r.stepsAfter(0); len(steps) != 2 || !steps[1].idle() {
		t.Errorf("the peers get %d steps, want a busy and an idle one", len(steps))
	}
}

func FuzzReceive(f *testing.F) {
	seed, _ := json.Marshal(reply{1, []*step{busyStep(1)}})
	f.Add(seed)
	f.Add([]byte(`{"index":1,"steps":[null,{"index":1,"commands":[{"kind":9,"served":-1,"waiting":{"count":-1}}]}]}`))
	f.Fuzz(func(t *testing.T, text []byte) {
		synctest.Test(t, func(t *testing.T) {
			r := newRelay()
			time.Sleep(Step)
			_ = r.receive(uuid.UUID{2}, text)
			r.Board.addOwn(&step{Index: indexAt(time.Now())})
			time.Sleep(2 * Step)
			if _, err := json.Marshal(r.Board.Charts(testVolume)); err != nil {
				t.Error(err)
			}
		})
	})
}
