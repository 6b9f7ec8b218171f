package modeltest

import (
	"slices"
	"testing"
	"time"
)

func TestDisasters(t *testing.T) {
	campaign{
		steps: slices.Concat(volumeSteps, historySteps, standbySteps, []step{
			{"outage", 3, (*world).outage},
			{"snapshot", 2, (*world).snapshot},
			{"delete snapshot", 4, (*world).deleteSnapshot},
			{"rollback", 3, (*world).rollback},
			{"clone", 2, (*world).clone},
			{"flatten", 2, (*world).flatten},
			{"pin a sparse object", 1, (*world).pinSparse},
			{"delete volume", 1, (*world).deleteVolume},
		}),
		length: 40, oldestLevel: newestLevel, finish: (*world).deleteAll,
		begin: func(w *world) {
			w.openStandby(w.store)
			w.wrongClocks = w.rng.IntN(3) == 0
			w.keepHistory(w.volumes[0], pick(w, 4*time.Second, 20*time.Second, time.Hour))
		},
		afterStep: (*world).noteMoments,
		required: []string{
			"past state that differs", "past state of an earlier epoch", "past state under a wrong clock", "interrupted snapshot of the past",
			"rollback", "clone", "collected object", "relocation", "crash", "restore", "stalled owner",
		},
	}.run(t)
}

// outage takes a bucket away for some seconds, and writes meanwhile.
func (w *world) outage(v *volume) {
	w.store.failFor(w.upTo(4 * time.Second))
	w.write(v)
	w.count("outage")
}
