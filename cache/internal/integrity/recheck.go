package integrity

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/isergate/isergate/internal/jobs"
)

const (
	// Known damage is rechecked at intervals that double from recheckFirst to recheckMax.
	recheckFirst = 5 * time.Second
	recheckMax   = 5 * time.Minute
	// A recheck stops reading once it has confirmed this many objects as still damaged.
	recheckObjects = 16
)

// recheckJob rechecks known damage. Damage that remains counts as an excused failure, so the retries
// space out the rechecks.
func (c *Checker) recheckJob() jobs.Job {
	var due time.Time
	next := func(now time.Time) time.Time {
		if c.Damage().summary == "" {
			due = time.Time{}
		} else if due.IsZero() {
			due = now.Add(recheckFirst)
		}
		return due
	}
	return jobs.Job{Name: "damage-recheck", Retry: recheckFirst, MaxRetry: recheckMax, Next: next, Run: func(ctx context.Context) error {
		due = time.Now()
		if err := c.recheckDamage(ctx); err != nil || c.recheck.Status().Lasting { // only nil ends a lasting failure
			return c.outcome(err)
		}
		return jobs.Wait(c.Damage().Err())
	}}
}

// Recheck clears known damage that was repaired or no longer matters.
func (c *Checker) Recheck(ctx context.Context) error {
	return c.InTask(ctx, &c.recheck, c.recheckDamage)
}

// StillDamaged is Damage().Err() without the objects that are intact again, which the next recheck will
// clear. It writes nothing, and stops reading at the first damaged object.
func (c *Checker) StillDamaged(ctx context.Context) error {
	s, reads := *c.Damage(), 0
	s.Objects = maps.Clone(s.Objects)
	for _, key := range slices.Sorted(maps.Keys(s.Objects)) {
		if s.Objects[key].Accepted {
			continue
		}
		if reads++; reads > recheckObjects {
			break
		}
		if ok, _ := c.home.Intact(ctx, s.Objects[key].Position); !ok { // after an error, the finding stands
			break
		}
		delete(s.Objects, key)
	}
	s.summarize()
	return s.Err()
}

func (c *Checker) recheckDamage(ctx context.Context) error {
	if s := c.Damage(); s.summary == "" || s.Attach != "" {
		return nil // attach retries by itself
	} else if s.key != "" {
		if err := c.RepairKey(ctx); err != nil {
			return err
		}
	}
	if c.Damage().pin != "" {
		if err := c.checkPins(ctx); err != nil {
			return err
		}
	}
	confirmed := 0
	_, err := c.reconcileDamage(ctx, func(o damagedData) (bool, error) {
		if o.Accepted || confirmed == recheckObjects {
			return false, nil
		}
		ok, err := c.home.Intact(ctx, o.Position)
		if !ok && err == nil {
			if ok, err = c.repairFromMirror(ctx, o.Position); ok {
				c.Suspect() // before the damage is cleared
			}
		}
		if !ok {
			confirmed++
		}
		return ok, err
	})
	return err
}

// reconcileDamage forgets the known objects that are repaired or hold no live data. It records the
// others in the bucket and returns them.
func (c *Checker) reconcileDamage(ctx context.Context, repaired func(damagedData) (bool, error)) ([]DamagedObject, error) {
	known := c.Damage()
	if known.empty() {
		return nil, nil
	}
	live, err := c.liveObjects(ctx)
	if err != nil {
		return nil, err
	}
	var remaining []DamagedObject
	var cleared []string
	var overwritten, unaccepted bool
	for _, key := range slices.Sorted(maps.Keys(known.Objects)) {
		o := known.Objects[key]
		data, needed := live[o.Position]
		if !needed {
			cleared, overwritten = append(cleared, key), true
			continue
		}
		if ok, err := repaired(o); err != nil {
			return nil, err
		} else if ok {
			cleared = append(cleared, key)
			continue
		}
		data.Key, data.Accepted = key, o.Accepted
		remaining, unaccepted = append(remaining, data), unaccepted || !o.Accepted
	}
	if overwritten { // the damage must not be forgotten while a snapshot needs the object
		if err := c.FindLostSnapshots(ctx); err != nil {
			return nil, err
		}
	}
	checkpoint := known.Log != "" || overwritten // a restore may still need the header
	// A checkpoint would let a restore pass over lost data, which is for the operator to decide.
	if checkpoint && !unaccepted {
		if err := c.checkpointPastDamage(ctx); err != nil {
			return nil, err
		}
	}
	c.update(func(s *Damage) {
		for _, key := range cleared {
			delete(s.Objects, key)
		}
		if checkpoint && unaccepted {
			s.Log = cmp.Or(s.Log, "the log has a gap, and no checkpoint follows it yet")
		}
	})
	c.tryRecordDamage(ctx)
	return remaining, nil
}

// checkpointPastDamage writes a checkpoint at a new position, so that a restore needs neither the
// log so far nor older checkpoints.
func (c *Checker) checkpointPastDamage(ctx context.Context) error {
	known := c.Damage()
	if err := c.host.Advance(ctx); err != nil {
		return err
	}
	c.home.DistrustLayers()
	if err := c.home.Uploads.Do(ctx, c.home.WriteCheckpoint); err != nil {
		return err
	}
	if err := c.clearCopyMark(ctx); err != nil {
		return err
	}
	c.update(func(s *Damage) { s.bridge(known) })
	return nil
}
