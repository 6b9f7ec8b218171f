package simulation

import (
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
)

func (t simTurn) hasSnapshots() bool { return len(t.c.kept) > 0 }

func (t simTurn) hasPast() bool { return len(t.c.kept)+len(t.c.past) > 0 }

func snapshotActions() []simAction {
	return []simAction{
		{"createSnapshot", themeSnapshots, when(simTurn.hasSnapshots, 0.5, 2), func(t simTurn) {
			r := api.CreateSnapshot{Name: t.newName("snap"), Retain: t.chance(0.5)}
			t.c.addSnapshot(r.Name, r.Retain, t.did(ErrorOf(t.api.CreateSnapshot(t.ctx, t.c.id, r)), r))
		}},
		{"createGroupSnapshot", themeSnapshots, constantly(0.3), func(t simTurn) {
			r := api.CreateGroupSnapshot{Name: t.newName("snap"), Retain: t.chance(0.3)}
			for _, c := range t.site.copies {
				r.Volumes = append(r.Volumes, c.listed.Name)
			}
			done := t.did(ErrorOf(t.api.CreateGroupSnapshot(t.ctx, r)), r)
			for _, c := range t.site.copies {
				c.addSnapshot(r.Name, r.Retain, done)
			}
		}},
		{"changeSnapshot", themeSnapshots, when(simTurn.hasSnapshots, 0.5, 0), func(t simTurn) {
			x, retain := oneOf(t.simulation, t.c.kept...), t.chance(0.6)
			err := ErrorOf(t.api.ChangeSnapshot(t.ctx, t.c.id, x.name, api.ChangeSnapshot{Retain: &retain}))
			if t.did(err, x.name, retain) && retain {
				t.c.retained = append(except(t.c.retained, x), x)
			} else if !retain && !WasRefused(err) {
				t.c.retained = except(t.c.retained, x)
			}
		}},
		{"deleteSnapshot", themeSnapshots, when(simTurn.hasSnapshots, 0.5, 0), func(t simTurn) {
			x := oneOf(t.simulation, t.c.kept...)
			err := t.api.DeleteSnapshot(t.ctx, t.c.id, x.name)
			if t.did(err, x.name); !WasRefused(err) {
				x.deleted, t.c.kept, t.c.retained = true, except(t.c.kept, x), except(t.c.retained, x)
			}
		}},
		{"waitSnapshot", themeSnapshots, when(simTurn.hasSnapshots, 0.5, 0), func(t simTurn) {
			x := oneOf(t.simulation, t.c.kept...)
			if t.did(ErrorOf(t.api.WaitSnapshot(t.ctx, t.c.id, x.name)), x.name) && !t.c.mayFail() {
				if t.checkStored(t.c.modelVolume, t.c.bucket); !slices.Contains(t.c.in(t.c.bucket).snapshots, x) {
					t.failf("a wait was untrue: the bucket lacks snapshot %s of %s", x.name, t.c)
				}
			}
		}},
		{"rollbackVolume", themeSnapshots, when(simTurn.hasPast, 0.6, 0), simTurn.rollBackVolume},
		{"revertVolume", themeSnapshots, atLevel6(when(simTurn.hasPast, 1.5, 0)), simTurn.revertVolume},
		{"holdPast", themeSnapshots, when(simTurn.mayExportPast, 1, 0), simTurn.exportPast},
		{"createSchedule", themeSettings, constantly(0.5), func(t simTurn) {
			spec := api.ScheduleSpec{Name: "often", Volumes: []string{t.c.id}, EverySeconds: 60, Keep: 1}
			if spec.Select = oneOf(t.simulation, nil, &api.VolumeSelection{Prefix: "vol"}, &api.VolumeSelection{ExcludeLabels: []string{"team"}}); spec.Select != nil {
				spec.Volumes, spec.HistorySeconds = nil, oneOf(t.simulation, 0.0, 120)
			}
			t.did(ErrorOf(t.api.CreateSchedule(t.ctx, api.CreateSchedule{ScheduleSpec: spec, Replace: true})), spec.Select)
		}},
		{"deleteSchedule", themeSettings, when(func(t simTurn) bool { return len(t.site.state.Schedules) > 0 }, 1, 0), func(t simTurn) {
			t.did(t.api.DeleteSchedule(t.ctx, "often"))
		}},
		{"cloneVolume", themeClones, func(t simTurn) float64 { return min(2, 3*t.room()) }, func(t simTurn) {
			r, content := api.CloneVolume{Name: t.newName("vol")}, t.c.content
			r.Cache, r.HistorySeconds, r.Protected = t.firstSettings()
			r.Compress = oneOf(t.simulation, nil, nil, new(true), new(false))
			if t.hasPast() && t.chance(0.7) {
				r.Snapshot, r.At, content = t.pastState()
			}
			err := ErrorOf(t.api.CloneVolume(t.ctx, t.c.id, r))
			t.did(err, r)
			t.expectNew(r.Name, r.Protected, content, err)
		}},
		{"flattenVolume", themeClones, when(func(t simTurn) bool { return t.c.listed.Origin != nil }, 0.6, 0.02), func(t simTurn) {
			t.did(ErrorOf(t.api.FlattenVolume(t.ctx, t.c.id)))
		}},
	}
}

func (c *modelCopy) addSnapshot(name string, retain, done bool) {
	if !done {
		return
	}
	x := &modelSnapshot{name: name, content: c.content}
	c.snapshots, c.kept = append(c.snapshots, x), append(slices.Clip(c.kept), x)
	if retain {
		c.retained = append(slices.Clip(c.retained), x)
	}
}

// pastState chooses a snapshot, or a time in the history.
func (t simTurn) pastState() (snapshot string, at *time.Time, content modelImages) {
	i := t.rng.IntN(len(t.c.kept) + len(t.c.past))
	if i < len(t.c.kept) {
		return t.c.kept[i].name, nil, t.c.kept[i].content
	}
	moment := t.c.past[i-len(t.c.kept)]
	return "", &moment.at, moment.content
}

func (t simTurn) rollBackVolume() {
	t.as("unmapLUN").unmap()
	snapshot, at, content := t.pastState()
	r := api.RollbackVolume{Snapshot: snapshot, At: at}
	err := ErrorOf(t.api.RollbackVolume(t.ctx, t.c.id, r))
	if t.did(err, r) && t.c.protected {
		t.failf("%s was rolled back, although it was protected", t.c)
	} else if !WasRefused(err) {
		t.c.change(err == nil, func(modelImage) modelImages { return content })
	}
}

func (t simTurn) mayExportPast() bool { return t.seed >= firstSlowSeed && len(t.c.past) > 0 }

// exportPast reads a time in the history through a temporary snapshot, as "volume export --at" does.
func (t simTurn) exportPast() {
	moment := oneOf(t.simulation, t.c.past...)
	var got modelImage
	err := t.api.HoldPast(t.ctx, t.c.id, moment.at, func(held api.Snapshot) (err error) {
		got, err = exportDisk(t.ctx, t.api, t.c, "@"+held.Name)
		return err
	})
	if !t.did(err, moment.at) {
		return
	}
	if !moment.content.has(got) {
		t.failf("%s reads %v at %s, want %v", t.c, got, moment.at, moment.content)
	}
	t.counts["check: a past time exports right"]++
}
