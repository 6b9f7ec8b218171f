package siteconfig

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/snapshots"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/snapshot"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// storedSnapshots is what an import needs from owners and buckets, gathered before its commit.
type storedSnapshots struct {
	luns      map[api.LUN]catalog.LUN  // an absent snapshot has no entry
	scheduled map[string][][]time.Time // by schedule and volume: when its snapshots were taken
}

func (a *Service) findSnapshots(ctx context.Context, m *merge, x api.Export) (storedSnapshots, error) {
	found := storedSnapshots{map[api.LUN]catalog.LUN{}, map[string][][]time.Time{}}
	for _, t := range x.Targets {
		for _, l := range t.LUNs {
			if !isSnapshot(l) {
				continue
			}
			if lun, err := a.opt.ResolveLUN(ctx, l.From, l.UUID, l.SnapshotUUID); err == nil {
				found.luns[l] = lun
			} else if api.CodeOf(err) != api.CodeNotFound && l.From == "" { // a drill's bucket may be gone
				if err := m.postpone(fmt.Errorf("snapshot %s: %w", l.Disk(), err)); err != nil {
					return found, err
				}
			}
		}
	}
	for _, schedule := range x.Schedules {
		for _, id := range schedule.Volumes {
			entry, err := rules.Find(new(a.opt.Catalog.State()), id)
			if err != nil {
				continue // the merge reports the missing volume
			}
			all, err := fleet.Ask(ctx, a.opt.Fleet, entry.ID, fleet.Repeatable, fleet.Node.Snapshots)
			if err != nil {
				return found, err
			}
			own := slices.DeleteFunc(all, func(s api.Snapshot) bool { return s.Deleted || s.Schedule != schedule.Name || len(s.Mappings) > 0 })
			found.scheduled[schedule.Name] = append(found.scheduled[schedule.Name], snapshot.Taken(own))
		}
	}
	return found, nil
}

func isSnapshot(l api.LUN) bool { return l.Snapshot != "" || l.SnapshotUUID != "" || l.From != "" }

// resolve returns the LUN that x describes. Its Volume is nil if it is skipped.
func (m *merge) resolve(s *catalog.State, x api.LUN) (catalog.LUN, error) {
	if lun, ok := m.snapshots.luns[x]; ok {
		return lun, nil
	} else if isSnapshot(x) {
		return lun, m.missing(fmt.Sprintf("snapshot %q is not available here", x.Disk()), "restore its volume first")
	}
	v, err := m.volume(s, x.UUID, x.Volume)
	if v == nil {
		return catalog.LUN{}, err
	}
	if !rules.Allows(v, rules.Modify) {
		return catalog.LUN{}, m.missing(fmt.Sprintf("volume %q is deleted", x.Volume), `run "isergate volume undelete" first`)
	}
	if err := rules.Require(s, rules.Attachments); err != nil && x.Exclusive {
		return catalog.LUN{}, err
	}
	return catalog.LUN{Volume: v.ID, ReadOnly: x.ReadOnly, Exclusive: x.Exclusive}, nil
}

// exportedName returns the name that a volume has in the export, or else its UUID.
func (m *merge) exportedName(id string) string {
	for _, v := range m.request.Export.Volumes {
		if v.UUID == id {
			return v.Name
		}
	}
	return id
}

// schedule adds a missing schedule. The export may predate a longer retention, so the schedule
// keeps all the snapshots that it finds.
func (m *merge) schedule(s *catalog.State, spec api.ScheduleSpec) error {
	var present uuid.UUIDs
	for _, id := range spec.Volumes {
		if v, err := m.volume(s, id, m.exportedName(id)); err != nil {
			return err
		} else if v != nil {
			present = append(present, v.ID)
		}
	}
	if spec.Volumes = present.Strings(); len(present) == 0 {
		return nil
	}
	x, err := snapshots.ParseSchedule(s, spec)
	if err != nil {
		return err
	}
	if has := s.Schedule(x.Name); has != nil {
		if !has.Equal(x) {
			m.warn("schedule %s keeps its settings, which differ from the export", x.Name)
		}
		return nil
	}
	rule, _ := x.Rule() // snapshots.ParseSchedule has checked it
	for _, taken := range m.snapshots.scheduled[x.Name] {
		rule = rule.Covering(taken, time.Now())
	}
	exported := x
	if x.Keep, x.Tiers = min(rule.Latest, s.ScheduledLimit()), rule.Tiers; !x.Equal(exported) {
		m.warn("schedule %s keeps %d snapshots instead of %d, because more exist than the export would keep", x.Name, x.Most(), exported.Most())
	}
	m.change("snapshot schedule create %s %s %s", strings.Join(snapshots.DescribeSchedule(s, x).Volumes, ","), x.Name, snapshots.ScheduleFlags(x))
	return snapshots.PutSchedule(s, x)
}

// snapshotInfos adds the records of snapshots that have none. A volume's owner removes those whose
// snapshot does not exist.
func (m *merge) snapshotInfos(s *catalog.State) error {
	for _, x := range m.request.Export.Snapshots {
		id, err := uuid.Parse(x.UUID)
		if err != nil || id == uuid.Nil {
			return rules.Invalid("invalid snapshot UUID %.80q", x.UUID)
		}
		v, err := rules.Find(s, x.VolumeUUID)
		was := s.SnapshotInfo(id) // a restore retains a snapshot, but does not know its labels
		if err != nil || !rules.Allows(v, rules.Manage) || len(was.Labels) > 0 || was.Retain && len(x.Labels) == 0 {
			continue
		}
		x.Retain = x.Retain || was.Retain
		if err := rules.Require(s, rules.SnapshotInfo); err != nil {
			return err
		}
		if err := volume.ChangeSnapshotInfo(s, v.ID, id, api.ChangeSnapshot{Set: x.Labels, Retain: &x.Retain}); err != nil {
			return fmt.Errorf("snapshot %s@%s: %w", v.Name, id, err)
		}
		m.change("snapshot label %s@%s --retain=%t", v.Name, id, x.Retain)
	}
	return nil
}
