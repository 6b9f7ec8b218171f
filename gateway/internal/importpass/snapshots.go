package importpass

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// WholeSchedule marks the snapshot that ends a pass.
const WholeSchedule = "volume:import"

const (
	wholePrefix  = "import-"
	inUseSuffix  = "-in-use"
	markerPrefix = "unfinished-import:"
)

// Snapshots are those of a volume's import, oldest first.
type Snapshots struct {
	Whole   []cache.Snapshot // each holds the disk that a pass has read
	Markers []cache.Snapshot // while there is one, the volume may be a mix of two disks
}

// SnapshotsOf does no I/O. Only the owner's result is current.
func SnapshotsOf(v *cache.Volume) (out Snapshots) {
	for _, s := range v.Snapshots() {
		if volumelog.MarksUnfinishedImport(s.Snapshot) {
			out.Markers = append(out.Markers, s)
		} else if !s.Deleted && s.Schedule == WholeSchedule {
			out.Whole = append(out.Whole, s)
		}
	}
	return out
}

// Exist reports whether the volume has any such snapshot.
func (s Snapshots) Exist() bool { return len(s.Whole)+len(s.Markers) > 0 }

// Last returns the snapshot of the last pass that has finished.
func (s Snapshots) Last() (_ cache.Snapshot, found bool) {
	if len(s.Whole) == 0 {
		return cache.Snapshot{}, false
	}
	return s.Whole[len(s.Whole)-1], true
}

func (s Snapshots) newestFirst() []cache.Snapshot {
	return slices.SortedFunc(slices.Values(slices.Concat(s.Whole, s.Markers)), func(a, b cache.Snapshot) int { return cmp.Compare(b.LSN, a.LSN) })
}

// SourceWasInUse reports whether the source of a pass may have changed while it was read.
func SourceWasInUse(whole cache.Snapshot) bool { return strings.HasSuffix(whole.Name, inUseSuffix) }

// take names a snapshot after the time, or after a later second if that name is taken.
func take(ctx context.Context, v *cache.Volume, schedule, prefix, suffix string) (cache.Snapshot, error) {
	for at := time.Now().UTC(); ; at = at.Add(time.Second) {
		name := prefix + at.Format("20060102T150405Z") + suffix
		if _, err := v.FindSnapshot(name); err != nil {
			return v.CreateSnapshot(ctx, name, cache.SnapshotOptions{Schedule: schedule})
		}
	}
}

func deleteAll(ctx context.Context, v *cache.Volume, all []cache.Snapshot) error {
	for _, s := range all {
		if err := v.DeleteSnapshot(ctx, s.ID.String()); err != nil {
			return err
		}
	}
	return nil
}

// Undo returns a volume to its last finished pass, if an unfinished one may have changed it.
func Undo(ctx context.Context, v *cache.Volume, last cache.Snapshot) error {
	if len(SnapshotsOf(v).Markers) > 0 {
		if err := v.Rollback(ctx, last.ID.String()); err != nil {
			return err
		}
	}
	return unmark(ctx, v)
}

// unmark returns when the bucket shows the volume as whole.
func unmark(ctx context.Context, v *cache.Volume) error {
	if err := deleteAll(ctx, v, SnapshotsOf(v).Markers); err != nil {
		return err
	}
	return v.Wait(ctx, cache.Object)
}
