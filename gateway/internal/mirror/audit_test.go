package mirror

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestRolledBackMirrorIsFilledAgain(t *testing.T) {
	for _, c := range []struct {
		confirmed, restart, wait bool
		laterWrites              int // 20 put the gap behind a checkpoint
	}{
		{laterWrites: 20}, {laterWrites: 20, wait: true}, {confirmed: true, laterWrites: 2},
		{confirmed: true}, {confirmed: true, wait: true}, {confirmed: true, restart: true},
	} {
		t.Run(fmt.Sprintf("%+v", c), func(t *testing.T) {
			run(t, nil, func(r *rig) {
				v, idle := r.create("v"), r.create("idle")
				r.must(r.mirror.Wait(r.ctx, v.ID(), idle.ID()))
				earlier := r.copyOf(r.second)
				r.write(v, 10)
				if time.Sleep(5 * time.Second); c.restart {
					r.restart()
				}
				if c.confirmed {
					time.Sleep(3 * probeEvery)
				}
				r.rollBack(r.second, earlier)
				if r.write(v, c.laterWrites); c.wait {
					r.must(r.mirror.Wait(r.ctx, v.ID()))
				} else {
					time.Sleep(probeEvery + 10*time.Second)
				}
				r.rehearse(v.ID(), cache.RestoreOptions{})
			})
		})
	}
}

func TestDivergenceOfAnIdleVolumeIsNoticed(t *testing.T) {
	run(t, nil, func(r *rig) {
		var all []*cache.Volume
		for i := range 6 {
			all = append(all, r.create(fmt.Sprint("v", i)))
			r.must(r.mirror.Wait(r.ctx, all[i].ID()))
			r.restore(r.second, all[i].ID(), cache.RestoreOptions{})
		}
		if err := r.mirror.Wait(r.ctx, all[0].ID()); !errors.Is(err, volumelog.ErrDiverged) {
			t.Errorf("Wait: %v", err)
		}
		r.must(errors.Join(AnnounceRestore(r.ctx, r.second, all[1].ID()), AnnounceRestore(r.ctx, r.second, all[2].ID())))
		for i, noticed := range [][]*cache.Volume{all[:3], all} { // the others in their turn
			time.Sleep(probeEvery * time.Duration(1+i*len(all)))
			for _, v := range noticed {
				if s := r.mirror.Status(v.ID()); s.State != Diverged {
					t.Errorf("round %d: %s is %s", i, v.Status().Config.Name, s.State)
				}
			}
		}
	})
}

func TestArchivedObjectFailsVerification(t *testing.T) {
	run(t, nil, func(r *rig) {
		v := r.create("v")
		r.wait(v)
		r.to.Add(faulty.Fault{Op: objectstore.OpGet, Prefix: dirOf(v, "log/"), Action: faulty.Fail, Err: objectstore.ErrArchived})
		if _, err := r.mirror.Verify(r.ctx, v.ID()); !errors.Is(err, objectstore.ErrArchived) {
			t.Errorf("Verify: %v", err)
		}
		r.write(v, 1)
		r.set.Scrub(r.from.URL(), v.ID(), func(volumelog.Position) bool { return false })
		time.Sleep(time.Minute)
		if s, err := r.mirror.Status(v.ID()), r.mirror.Wait(r.ctx, v.ID()); s.State != Failing || !errors.Is(err, objectstore.ErrArchived) {
			t.Errorf("status %+v; Wait: %v", s, err)
		}
		r.to.Clear()
		_, err := r.mirror.Verify(r.ctx, v.ID())
		r.must(err)
		r.wait(v)
	})
}

func TestLifecycleRulesAreReadHourly(t *testing.T) {
	run(t, nil, func(r *rig) {
		var reads atomic.Int64
		r.set.Remove(r.mirror)
		m := r.set.Add(Config{From: r.from, To: r.to, DeleteAfter: time.Hour, Rules: func(context.Context) (objectstore.Retention, error) {
			return objectstore.Retention{ExpiresCurrent: reads.Add(1) == 2}, nil
		}})
		for hour := range 3 {
			time.Sleep(rulesEvery - 5*time.Minute)
			if rule, _ := m.Warnings(); (rule != "") != (hour == 1) {
				t.Errorf("hour %d: %q", hour, rule)
			}
		}
	})
}

func TestLostPermissionDoesNotEndALifecycleRule(t *testing.T) {
	run(t, nil, func(r *rig) {
		var reads atomic.Int64
		r.set.Remove(r.mirror)
		m := r.set.Add(Config{From: r.from, To: r.to, DeleteAfter: time.Hour, Rules: func(context.Context) (objectstore.Retention, error) {
			if reads.Add(1) == 2 {
				return objectstore.Retention{ExpiresCurrent: true}, nil
			}
			return objectstore.Retention{Unreadable: []string{"lifecycle"}}, nil
		}})
		for hour := range 3 {
			time.Sleep(rulesEvery - 5*time.Minute)
			unchecked, _ := m.Unchecked()
			if rule, _ := m.Warnings(); unchecked != (hour == 0) || unchecked != (rule == "") {
				t.Errorf("hour %d: %q, unchecked: %t", hour, rule, unchecked)
			}
		}
	})
}

func TestRollbackTakesThePurgedParentOfAClone(t *testing.T) {
	run(t, nil, func(r *rig) {
		r.level5.Store(true)
		r.must(r.mirror.Wait(r.ctx))
		earlier := r.copyOf(r.second)
		v, c := r.family()
		r.purge(v)
		r.rollBack(r.second, earlier)
		r.write(c, 20)
		r.wait(c)
		r.rehearse(c.ID(), cache.RestoreOptions{})
	})
}

func TestWaitFailsIfBothBucketsLackAnUpload(t *testing.T) {
	for _, whole := range []bool{false, true} { // otherwise only its last writes
		run(t, nil, func(r *rig) {
			r.set.Remove(r.mirror)
			earlier, v := r.copyOf(r.first), r.create("v")
			if !whole {
				earlier = r.copyOf(r.first)
			}
			r.write(v, 2)
			r.rollBack(r.first, earlier)
			r.start()
			ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
			defer cancel()
			if err, s := r.mirror.Wait(ctx, v.ID()), r.mirror.Status(v.ID()); err == nil || s.State != Failing {
				t.Errorf("status %+v; Wait: %v", s, err)
			}
		})
	}
}

// The lost object lies before a checkpoint, so the copy's log reads to its end.
func TestWaitFailsIfBothBucketsLackOlderData(t *testing.T) {
	run(t, withoutScheduledScrub, func(r *rig) {
		r.set.Remove(r.mirror)
		v := r.create("v")
		r.write(v, 10)
		r.damage(r.first, false, r.list(r.first, dirOf(v, "log/"))[1])
		for len(r.list(r.first, dirOf(v, "checkpoint/"))) == 0 {
			r.write(v, 1)
		}
		_, err := v.Verify(r.ctx)
		r.must(err)
		time.Sleep(time.Minute)
		r.start()
		ctx, cancel := context.WithTimeout(r.ctx, time.Minute)
		defer cancel()
		if err, s := r.mirror.Wait(ctx, v.ID()), r.mirror.Status(v.ID()); !errors.Is(err, volumelog.ErrBadCopy) || s.State != Failing {
			t.Errorf("status %+v; Wait: %v", s, err)
		}
		requestsIn6Hours := func() int {
			before := requests(r.to)
			time.Sleep(6 * time.Hour)
			return requests(r.to) - before
		}
		requestsIn6Hours()
		refused := requestsIn6Hours()

		ctx, cancel = context.WithTimeout(r.ctx, 2*time.Minute)
		defer cancel()
		_, err = v.AcceptLoss(ctx)
		r.must(errors.Join(err, r.mirror.Wait(ctx, v.ID())))
		if idle := requestsIn6Hours(); refused > idle+500 {
			t.Errorf("%d requests in six hours while the copy is refused, and %d without", refused, idle)
		}
	})
}

func TestRecordsOfAnotherNodesImportAreCopied(t *testing.T) {
	run(t, nil, func(r *rig) {
		var finished atomic.Bool
		volume, c := r.config("v"), r.mirror.Config
		c.Imports = func() []uuid.UUID {
			if finished.Load() {
				return nil
			}
			return []uuid.UUID{volume.ID}
		}
		r.set.Remove(r.mirror)
		r.mirror, r.content[volume.ID] = r.set.Add(c), make([]byte, volumeBytes)
		v, err := r.engine.Create(r.ctx, volume)
		r.must(err)
		r.wait(v)
		for _, incomplete := range []bool{true, false} {
			r.must(volumelog.PutDisk(r.ctx, r.first, v.ID(), volumelog.Disk{Incomplete: incomplete}))
			finished.Store(!incomplete)
			r.write(v, 1)
			r.wait(v)
			if d, err := volumelog.ReadDisk(r.ctx, r.second, v.ID()); err != nil || d.Incomplete != incomplete {
				t.Errorf("the mirror has %+v (%v), want incomplete: %t", d, err, incomplete)
			}
		}
	})
}
