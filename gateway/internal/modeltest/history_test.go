package modeltest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var historySteps = []step{
	{"set history", 3, (*world).setHistory},
	{"snapshot the past", 9, (*world).snapshotPast},
	{"step the clock", 2, (*world).stepClock},
	{"pause", 2, func(w *world, _ *volume) { time.Sleep(w.upTo(3 * time.Second)) }},
}

// moment is what a volume's owner showed at a time in its history.
type moment struct {
	at           time.Time
	stored, last cache.LSN
	since        time.Time     // when everything was last uploaded; the state ages from then at the earliest
	keep         time.Duration // the shortest history since
}

// clock is the nodes' wall clock.
func (w *world) clock() time.Time { return time.Now().Round(0).Add(time.Duration(w.skew.Load())) }

// stepClock moves the clock years ahead or back, or corrects it.
func (w *world) stepClock(*volume) {
	if !w.wrongClocks {
		return
	}
	if w.skew.Swap(0) == 0 {
		w.skew.Store(int64(pick(w, -365*day, 365*day) * time.Duration(1+w.rng.IntN(20))))
	}
	for _, v := range w.volumes {
		v.misdated = v.served().LastLSN() + 1
	}
	w.count("clock step")
}

// noteMoments runs after every step.
func (w *world) noteMoments() {
	for _, v := range w.volumes {
		c := v.served()
		h, m := c.History(), moment{at: time.Now(), stored: c.Status().Watermarks.Object.LSN, last: c.LastLSN()}
		if m.stored == m.last {
			v.uploadedAt = m.at
		}
		v.limitMoments(h.Keep)
		if m.since, m.keep = v.uploadedAt, h.Keep; !h.Start.IsZero() && w.skew.Load() == 0 && m.stored > v.misdated {
			v.moments = append(v.moments, m)
		}
	}
	time.Sleep(time.Nanosecond) // later writes have later times
}

// limitMoments forgets the moments that a history of the given length need not hold.
func (v *volume) limitMoments(keep time.Duration) {
	for i := range v.moments {
		v.moments[i].keep = min(v.moments[i].keep, keep)
	}
	v.moments = slices.DeleteFunc(v.moments, moment.expired)
}

func (m moment) expired() bool { return time.Since(m.since) >= m.keep }

func (w *world) setHistory(v *volume) {
	w.keepHistory(v, pick(w, 0, 2*time.Second, 8*time.Second, time.Minute, time.Hour))
}

func (w *world) keepHistory(v *volume, keep time.Duration) {
	w.tracef("  history %s", keep)
	v.limitMoments(keep)
	w.retry("set history", func() error { return v.served().SetHistory(w.ctx, keep) })
}

// findPast asks c for a moment, and checks the LSN of the state that it finds. excused may be nil.
func (w *world) findPast(c *cache.Volume, m moment, excused func(refusal string) bool) (past volumelog.PastState, found bool) {
	var refusal error
	w.retry("find the past", func() (err error) {
		if past, err = c.FindPast(w.ctx, m.at); errors.Is(err, volumelog.ErrNoHistory) {
			refusal, err = err, nil
		}
		return err
	})
	w.tracef("  the state at %s, LSN %d to %d: %+v, %v", m.at.Sub(w.began), m.stored, m.last, past, refusal)
	switch lsn := cache.LSN(past.LSN); {
	case m.expired():
	case refusal == nil && (lsn < m.stored || lsn > m.last || past.Time.After(m.at)):
		w.fatalf("O9: the state found has LSN %d of %s, want LSN %d to %d up to %s", lsn, past.Time, m.stored, m.last, m.at)
	case refusal == nil:
		return past, true
	case strings.Contains(refusal.Error(), "rolled back"): // an interrupted rollback's anchor comes late
		w.count("time just after a rollback")
	case strings.Contains(refusal.Error(), "future") && w.skew.Load() < 0:
	case excused != nil && excused(refusal.Error()):
		w.count("gap at a temporary fence")
	default:
		w.fatalf("O9: the history has lost a state: %v", refusal)
	}
	return past, false
}

// snapshotPast turns a past state into one of the model's snapshots, which other steps then use.
func (w *world) snapshotPast(v *volume) {
	if v.limitMoments(v.served().History().Keep); len(v.moments) == 0 {
		return
	}
	name, m := fmt.Sprint("s", w.rng.IntN(maxSnapshots)), pick(w, v.moments...)
	if _, taken := v.snapshots[name]; taken {
		w.dropSnapshot(v, name)
	}
	c := v.served()
	past, found := w.findPast(c.Volume, m, nil)
	if !found {
		return
	}
	before := c.LastLSN()
	take := func(ctx context.Context) error {
		_, err := c.SnapshotPast(ctx, name, past, "")
		return err
	}
	if w.rng.IntN(4) > 0 {
		if err := take(w.ctx); !temporary(err) && !(errors.Is(err, volumelog.ErrNoHistory) && m.expired()) {
			w.must("O9: snapshot of the past", err)
		}
	} else {
		w.background(w.nodes[v.owner], "snapshot of the past", take)
		time.Sleep(w.upTo(60 * time.Millisecond))
		w.interrupt(v)
		w.count("interrupted snapshot of the past")
	}
	w.upload(v)
	if _, err := v.served().FindSnapshot(name); err != nil {
		return
	}
	got := w.snapshotImage(v, name)
	w.checkPast(v, "a past state", cache.LSN(past.LSN), got)
	v.snapshots = maps.Collect(maps.All(v.snapshots))
	v.snapshots[name], v.levels[name] = got, w.level.Load()
	v.changed(before)
	if w.count("past state"); got != v.image {
		w.count("past state that differs")
	}
	if past.End.Epoch < v.served().Status().Epoch {
		w.count("past state of an earlier epoch")
	}
	if w.skew.Load() != 0 {
		w.count("past state under a wrong clock")
	}
	if w.rng.IntN(3) == 0 {
		pick(w, w.rollback, w.clone, w.collect)(v)
	}
}

// checkPast fails unless the volume had the observed content at lsn, in the lineage that it has now.
func (w *world) checkPast(v *volume, source string, lsn cache.LSN, got image) {
	if !slices.ContainsFunc(versionsAt(v.lineage, lsn), func(x version) bool { return x.image == got }) {
		w.fatalf("O9: %s of %s differs from the model at LSN %d:\n got %v\nwant %v", source, v.config.Name, lsn, got, versionsAt(v.lineage, lsn))
	}
}
