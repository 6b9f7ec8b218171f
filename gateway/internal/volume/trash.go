package volume

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/jobs"
)

const (
	// countEvery is how often the time left until a purge is stored. A restart or a change of owner
	// can delay a purge by this much.
	countEvery = 15 * time.Minute
	// purgeRetry is the time until a purge is tried again that the bucket has refused.
	purgeRetry = 24 * time.Hour
	// countBatch is how many volumes one commit counts down. It keeps a Raft command within its limit.
	countBatch = 1024
)

// Trash renames an unmapped volume, and has it purged later. Until then it stays open, so that its
// snapshots can be used. Repeating the call does not change the time of the purge.
func (v *Volume) Trash(keep time.Duration) error {
	var name string
	_, err := v.set.Update(func(s *catalog.State) error {
		name = ""
		entry := s.VolumeByID(v.ID)
		if entry == nil {
			return api.Errorf(api.CodeNotFound, "volume %s is deleted", v.Name()).Because(api.ReasonVolumeNotFound)
		}
		if entry.Trashed() {
			return nil
		}
		if err := cmp.Or(rules.Allow(entry, rules.Trash), checkUnmapped(s, entry), rules.TrashLimit(s).Admit()); err != nil {
			return err
		}
		now := time.Now().UTC()
		entry.Trash = catalog.Trash{Name: entry.Name, Deleted: now, Remaining: keep, Counted: now}
		name, entry.Name = entry.Name, trashName(s, entry)
		return nil
	})
	if err == nil && name != "" {
		reached("trash: marked")
		v.set.opt.Events.Emit("info", "volume_trashed", v.ID, fmt.Sprintf("volume %s was deleted, and can be undeleted for %s", name, units.FormatDuration(keep)))
	}
	return err
}

// trashName frees a volume's name for a successor, here and in the bucket.
func trashName(s *catalog.State, entry *catalog.Volume) string {
	return unusedName(s, entry, "deleted")
}

// unusedName derives a name from the volume's own and a tag of at most seven letters.
func unusedName(s *catalog.State, entry *catalog.Volume, tag string) string {
	for id := entry.ID; ; id = uuid.New() {
		if name := fmt.Sprintf("%.47s.%s-%.8s", entry.Name, tag, id); s.Volume(name) == nil {
			return name
		}
	}
}

// Undelete takes a volume out of the trash, under the given name.
func (v *Volume) Undelete(ctx context.Context, name string) error {
	release, err := v.set.reserve(catalog.Volume{ID: uuid.New(), Name: name})
	if err != nil {
		return err
	}
	defer release()
	var renamed displaced
	if _, err := v.set.Update(func(s *catalog.State) error {
		renamed = renameImport(s, name)
		entry := s.VolumeByID(v.ID)
		switch other := s.Volume(name); {
		case entry == nil, entry.Deleting != nil:
			return api.Errorf(api.CodeConflict, "volume %s cannot be undeleted: its final deletion has begun", v.Name())
		case !entry.Trashed():
			return api.Errorf(api.CodeConflict, "volume %s is not deleted", entry.Name)
		case other != nil && other != entry:
			return api.Errorf(api.CodeConflict, "another volume is now named %s: choose another name with --as", name).Because(api.ReasonAlreadyExists)
		}
		if err := rules.VolumeLimit(s).Admit(); err != nil && !s.TrashCounts() {
			return err
		}
		if err := noteUndeletion(api.CallerOf(ctx), s, entry, v.set.opt.Clock.Latest()); err != nil {
			return err
		}
		entry.Name, entry.Trash = name, catalog.Trash{}
		return checkStaysInScope(s, v.ID, name)
	}); err != nil {
		return err
	}
	v.set.announceDisplaced(renamed)
	v.set.opt.Events.Emit("info", "volume_undeleted", v.ID, fmt.Sprintf("volume %s was undeleted", name))
	return nil
}

// ResumePurges lets the suspended purges of volumes take place when they are due.
func (s *Set) ResumePurges(ids []uuid.UUID) error {
	_, err := s.Update(func(state *catalog.State) error {
		for _, id := range ids {
			if entry := state.VolumeByID(id); entry != nil {
				entry.Trash.Remaining = entry.UntilPurge()
			}
		}
		return nil
	})
	return err
}

// APITrash is the API's view of a deleted volume, or nil.
func APITrash(s *catalog.State, entry *catalog.Volume) *api.Trash {
	t := entry.Trash
	if !entry.Trashed() {
		return nil
	}
	return &api.Trash{Name: t.Name, Deleted: t.Deleted, PurgeAt: t.Counted.Add(entry.UntilPurge()), HeldBy: heldBy(s, entry), Suspended: entry.PurgeSuspended()}
}

// releasableHold names a hold on a deleted volume that a token could end, or is empty.
func releasableHold(s *catalog.State, entry *catalog.Volume) string {
	if entry.Protected {
		return "protection"
	}
	if entry.Retained > 0 {
		return units.Count(entry.Retained, "retained snapshot")
	}
	for range s.SnapshotLUNs(entry.ID) {
		return "a mapped snapshot"
	}
	return ""
}

// heldBy says what keeps a deleted volume from being purged, or is empty.
func heldBy(s *catalog.State, entry *catalog.Volume) string {
	if hold := releasableHold(s, entry); hold != "" {
		return hold
	}
	if s.Standby.Role.Changing() { // the mappings of snapshots are missing meanwhile
		return "an unfinished handover or promotion"
	}
	if entry.PurgeSuspended() {
		return "the problem " + string(api.ProblemPurgeSuspended)
	}
	return ""
}

// countdownFloor returns the value of Trash.Remaining at which a volume's countdown pauses. A hold
// saves the whole deletion delay for the time after its end, whoever ends it.
func countdownFloor(s *catalog.State, entry *catalog.Volume, delay time.Duration) time.Duration {
	if delay == 0 || releasableHold(s, entry) == "" {
		return 0
	}
	floor := catalog.Volume{Trash: catalog.Trash{Name: entry.Trash.Name, Remaining: delay}}
	if entry.PurgeSuspended() {
		floor.SuspendPurge()
	}
	return floor.Trash.Remaining
}

// trashClock measures for how long this node has seen each deleted volume's record unchanged. Only
// that time is counted, so no error of a wall clock can bring a purge forward.
type trashClock map[uuid.UUID]sighting

type sighting struct {
	trash catalog.Trash
	floor time.Duration
	since time.Time
}

// observe returns the time left after each record that is to be stored now, and the time until the
// next one is. It forgets the volumes that are not given.
func (c trashClock) observe(s *catalog.State, entries []*catalog.Volume, delay time.Duration, now time.Time) (due map[uuid.UUID]time.Duration, next time.Duration) {
	due, next = map[uuid.UUID]time.Duration{}, countEvery
	seen := make(map[uuid.UUID]bool, len(entries))
	round := false // all are counted together, so that the commits do not grow with their number
	for _, entry := range entries {
		was, floor := c[entry.ID], countdownFloor(s, entry, delay)
		if seen[entry.ID] = true; was.trash != entry.Trash || was.floor != floor {
			c[entry.ID] = sighting{entry.Trash, floor, now}
		}
		if released := floor < was.floor; released || entry.Trash.Remaining < floor {
			due[entry.ID] = max(floor, entry.Trash.Remaining) // the time of the purge has changed
		}
		round = round || entry.Trash.Remaining > floor && now.Sub(c[entry.ID].since) >= countEvery
	}
	for _, entry := range entries {
		t, floor, elapsed := entry.Trash, c[entry.ID].floor, now.Sub(c[entry.ID].since)
		if wait := min(t.Remaining-floor, countEvery) - elapsed; wait > 0 && !round {
			next = min(next, wait)
		} else if t.Remaining > floor || heldBy(s, entry) == "" {
			due[entry.ID] = max(floor, t.Remaining-elapsed)
		}
	}
	maps.DeleteFunc(c, func(id uuid.UUID, _ sighting) bool { return !seen[id] })
	return due, next
}

// DeletionDelay returns the setting deletion_delay that is in force.
func (s *Set) DeletionDelay() time.Duration {
	if s.opt.DeletionDelay == nil {
		return 0
	}
	return s.opt.DeletionDelay()
}

// scheduleCountdown watches every change, because a hold on a deleted volume need not be in its entry.
func (s *Set) scheduleCountdown() {
	task, clock := new(jobs.Task), trashClock{}
	var due time.Time
	s.Watch(task)
	s.term.Add(task, jobs.Job{
		Name: "trash-countdown", MinPause: housekeepingPause, MaxRetry: maxRetry,
		Next: func(time.Time) time.Time { return due },
		Run:  func(context.Context) (err error) { due, err = s.expireTrash(clock); return err },
	})
}

// expireTrash counts down this node's deleted volumes, and marks those for the purge whose time is
// up. It returns when it has to be called again, or zero.
func (s *Set) expireTrash(clock trashClock) (time.Time, error) {
	var owned []*Volume
	var entries []*catalog.Volume
	for _, v := range s.trashed.take(s) {
		if entry := v.Entry(); entry.Trashed() && entry.Deleting == nil && v.Copy.Assigned() {
			s.trashed.add(v.ID)
			owned, entries = append(owned, v), append(entries, entry)
		}
	}
	if len(entries) == 0 {
		clear(clock)
		return time.Time{}, nil
	}
	state := s.opt.Catalog.State()
	due, next := clock.observe(&state, entries, s.DeletionDelay(), time.Now())
	if len(due) == 0 {
		return time.Now().Add(next), nil
	}
	reached("trash: due")
	owned = slices.DeleteFunc(owned, func(v *Volume) bool { _, ok := due[v.ID]; return !ok })
	for batch := range slices.Chunk(owned, countBatch) {
		if _, err := s.Update(func(state *catalog.State) error {
			for _, v := range batch {
				v.countDown(state, clock[v.ID].trash, due[v.ID])
			}
			return nil
		}); err != nil {
			return time.Now(), err
		}
	}
	return time.Now().Add(next), nil
}

// countDown does nothing if the volume has been undeleted, or counted elsewhere, since it was seen.
func (v *Volume) countDown(s *catalog.State, seen catalog.Trash, remaining time.Duration) {
	entry := s.VolumeByID(v.ID)
	if entry == nil || entry.Trash != seen || entry.Deleting != nil {
		return
	}
	remaining = max(remaining, countdownFloor(s, entry, v.set.DeletionDelay())) // a hold may be new
	entry.Trash.Remaining, entry.Trash.Counted = remaining, time.Now().UTC()
	if remaining == 0 && heldBy(s, entry) == "" && v.mark(s, &deletion{request: api.DeleteVolume{Purge: true}}) == nil {
		entry.Trash.Remaining = purgeRetry
	}
}
