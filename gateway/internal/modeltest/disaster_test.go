package modeltest

import (
	"slices"
	"testing"
	"time"
)

// TestDisasters adds a mirror, a standby site and history to the other campaigns' steps, and outages of
// either bucket. Whatever is restored must be a state that the volume had, and no older than shown.
func TestDisasters(t *testing.T) {
	campaign{
		steps: slices.Concat(volumeSteps, historySteps, standbySteps, mirrorSteps, []step{
			{"outage", 2, (*world).outage},
			{"snapshot", 2, (*world).snapshot},
			{"delete snapshot", 4, (*world).deleteSnapshot},
			{"rollback", 3, (*world).rollback},
			{"clone", 2, (*world).clone},
			{"flatten", 2, (*world).flatten},
			{"pin a sparse object", 1, (*world).pinSparse},
			{"delete volume", 1, (*world).deleteVolume},
		}),
		length: 24, oldestLevel: newestLevel,
		begin: func(w *world) {
			w.addMirror()
			w.openStandby(pick(w, w.store, w.mirror, w.mirror))
			w.wrongClocks = w.rng.IntN(3) == 0
			w.keepHistory(w.volumes[0], pick(w, 4*time.Second, 20*time.Second, time.Hour))
		},
		afterStep: func(w *world) {
			w.noteMirror()
			w.noteMoments()
		},
		finish: (*world).finishMirror,
		required: []string{
			"past state that differs", "past state of an earlier epoch", "interrupted snapshot of the past", "clock step",
			"drill from the mirror", "drill from a follower's map", "past state from the mirror", "promotion", "standby restart",
			"outage", "mirror outage", "object deleted from the mirror",
			"rollback", "clone", "collected object", "relocation", "crash", "restore", "stalled owner",
		},
	}.run(t)
}

// outage takes the first bucket away for some seconds, and writes meanwhile.
func (w *world) outage(v *volume) {
	w.store.failFor(w.upTo(4 * time.Second))
	w.write(v)
	w.count("outage")
}
