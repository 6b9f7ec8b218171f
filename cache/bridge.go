package cache

import (
	"context"
	"errors"
	"time"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// A restore ends at the first unreadable object after the newest checkpoint, so an upload behind such
// a gap has not reached level object. A new checkpoint bridges the gap. It also lets a restore pass
// over the lost data, so it is written only if the policy or a caller asks for level object.

// awaitLevel waits up to d for lsn to reach a level, and then returns context.DeadlineExceeded.
func (v *Volume) awaitLevel(ctx context.Context, level Level, d time.Duration, lsn LSN) error {
	if level != Object {
		return v.markOf(level).waitFor(ctx, d, lsn)
	}
	began := time.Now()
	if err := v.object.waitFor(ctx, d, lsn); err != nil || !v.damage.hides(level) {
		return err
	}
	return waitFor(ctx, d-time.Since(began), v.awaitBridge)
}

// hides reports whether known damage keeps uploads from counting as level.
func (d *damage) hides(level Level) bool { return level == Object && d.state.Load().gap }

// awaitBridge waits until no known damage would keep a restore from reaching the end of the log.
func (v *Volume) awaitBridge(ctx context.Context) error {
	d := &v.damage
	if !d.hides(Object) {
		return nil
	}
	d.waiters.Add(1)
	defer d.waiters.Add(-1)
	return v.awaitDestage(ctx, func() bool {
		if !d.hides(Object) {
			return true
		}
		d.bridge.raise()
		return false
	})
}

// bridgeGap tells later owners of a gap, and bridges it if level object is needed. It runs beside the
// damage watcher, which a verification can occupy for hours.
func (v *Volume) bridgeGap(ctx context.Context) error {
	if s := v.damage.state.Load(); !s.gap || s.Attach != "" {
		return nil // a successful attach raises the signal again
	}
	recorded := v.recordDamage(ctx, nil)
	if v.policy.Load().Flush != Object && v.damage.waiters.Load() == 0 {
		return recorded
	}
	known := v.damage.state.Load()
	checkpoints, err := volumelog.ListCheckpoints(ctx, v.bucket(), v.id)
	if err != nil {
		return err
	}
	needed := known.Log != ""
	for _, o := range known.Objects {
		passed := len(checkpoints) > 0 && o.Position.Before(checkpoints[len(checkpoints)-1])
		inherited := v.objectVolume(o.Position.Epoch) != v.id
		needed = needed || o.mayBeGap() && !passed && !inherited
	}
	if needed {
		return errors.Join(v.checkpointPastDamage(ctx), v.recordDamage(ctx, nil))
	}
	v.updateDamage(func(s *damageState) { s.bridge(known) })
	return recorded
}

// mayBeGap reports whether no checkpoint is known to follow the object. Accepting a loss writes one.
func (o damagedData) mayBeGap() bool { return !o.bridged && !o.Accepted }

// bridge notes that a checkpoint follows the damage of an earlier state.
func (s *damageState) bridge(earlier *damageState) {
	if s.Log == earlier.Log {
		s.Log = ""
	}
	for key := range earlier.Objects {
		if o, ok := s.Objects[key]; ok {
			o.bridged = true
			s.Objects[key] = o
		}
	}
}
