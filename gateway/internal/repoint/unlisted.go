package repoint

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// unlisted deals with the volumes of the old bucket that the catalogue does not list. It copies
// those that nobody writes to, and has a warning for each of the others. Its failures do not stop the
// switch, because the old bucket keeps these volumes.
type unlisted struct {
	*Service
	request api.RepointBucket
	site    func(node uuid.UUID) bool // reports whether a node belongs to this site

	from, to objectstore.Bucket
	lost     error // why the old bucket cannot be read
	copied   map[uuid.UUID]carried
	warnings map[uuid.UUID]string
	objects  int
}

// carried is a volume that is current in the new bucket.
type carried struct {
	label string
	epoch uint64 // in which it was deleted; 0 if that is not recorded
}

// open reports whether both buckets can be used. It tries only once.
func (u *unlisted) open(ctx context.Context) bool {
	if u.copied != nil {
		return u.lost == nil
	}
	u.copied = map[uuid.UUID]carried{}
	ctx, cancel := context.WithTimeout(ctx, oldBucketTimeout)
	defer cancel()
	location, _ := objectstore.ParseURL(u.request.From) // it is normalized
	if u.lost = buckets.CheckExists(location); u.lost == nil {
		u.from, u.lost = u.Routes.Open(ctx, u.request.From)
	}
	if u.lost == nil {
		var first []objectstore.Info
		if first, u.lost = u.from.List(ctx, "volumes/", "", 1); u.lost == nil && len(first) == 0 {
			u.lost = errors.New("it is empty")
		}
	}
	return u.lost == nil
}

// begun reports whether a volume has made this move already, so that neither URL is mistyped.
func (u *unlisted) begun(ctx context.Context) bool {
	state := u.Catalog.State()
	return len(u.volumesIn(u.request.To)) > 0 && u.open(ctx) && moved(ctx, &state, u.from, u.request.To)
}

// carry brings the new bucket up to date, and replaces the warnings. It may be repeated.
func (u *unlisted) carry(ctx context.Context) {
	u.warnings = map[uuid.UUID]string{}
	var err error
	if u.to, err = u.Routes.Open(ctx, u.request.To); err == nil && u.open(ctx) {
		err = u.carryAll(ctx)
	} else if err == nil {
		err = u.nameUnchecked(ctx)
	}
	if err != nil {
		u.warnings[uuid.Nil] = fmt.Sprintf("the check for deleted volumes and those of other sites failed: %v: repeat the command before you retire %s", err, u.request.From)
	}
}

// pending returns the volumes of b that the catalogue does not list, or lists as being purged.
func (u *unlisted) pending(ctx context.Context, b objectstore.Bucket) ([]uuid.UUID, error) {
	ids, err := volumelog.ListIDs(ctx, b)
	state := u.Catalog.State()
	return slices.DeleteFunc(ids, func(id uuid.UUID) bool {
		v := state.VolumeByID(id)
		return v != nil && (v.Bucket != u.request.From || movable(v, u.request.From))
	}), err
}

func (u *unlisted) carryAll(ctx context.Context) error {
	ids, err := u.pending(ctx, u.from)
	for tried := 0; err == nil && len(ids) > 0 && len(ids) != tried; { // a clone fails until its ancestors are there
		tried = len(ids)
		ids = slices.DeleteFunc(ids, func(id uuid.UUID) bool {
			delete(u.warnings, id)
			failure := u.carryOne(ctx, id)
			if failure != nil {
				u.warnings[id] = fmt.Sprintf("volume %s was not copied, and only %s may hold its current data: %v: correct that and run: %s",
					u.describe(ctx, id), u.request.From, failure, u.copyCommand(id))
			}
			return failure == nil
		})
		err = ctx.Err()
	}
	return err
}

func (u *unlisted) carryOne(ctx context.Context, id uuid.UUID) error {
	state := u.Catalog.State()
	remains, err := volumelog.ReadRemains(ctx, u.from, id)
	if err != nil {
		return err
	}
	purged := remains != nil || state.VolumeByID(id) != nil
	switch there, err := volumelog.ReadRemains(ctx, u.to, id); {
	case err != nil:
		return err
	case there != nil && purged:
		return u.resume(ctx, id)
	case there != nil:
		u.warnings[id] = fmt.Sprintf("volume %s is purged in %s, and only %s still holds it", u.describe(ctx, id), u.request.To, u.request.From)
		return nil
	case purged:
		return u.carryPurged(ctx, id, remains != nil && len(remains.Clones) > 0)
	}
	deleted, err := volumelog.ReadDeletion(ctx, u.from, id)
	if err != nil {
		return err
	}
	if deleted != nil && u.copied[id].epoch == deleted.Epoch { // by an earlier pass
		return nil
	}
	delete(u.copied, id)
	if deleted == nil { // an older release leaves no record
		last, err := volumelog.NewestWriter(ctx, u.from, id)
		if err != nil || last == nil { // without a log it holds no data
			return err
		}
		if !u.site(last.Writer.Node) {
			u.warnings[id] = fmt.Sprintf("volume %s was last used by node %s and was not moved: if that gateway still uses %s, repoint it too; if it is lost, run: %s",
				u.describe(ctx, id), last.Writer.Node, u.request.From, u.copyCommand(id))
			return nil
		}
	}
	done, err := u.copyVolume(ctx, id)
	for _, v := range done {
		u.copied[id] = carried{label(v.Name, id), cmp.Or(deleted, &volumelog.Deletion{}).Epoch}
	}
	return err
}

// resume completes the first copy of a purged volume, if that was interrupted.
func (u *unlisted) resume(ctx context.Context, id uuid.UUID) error {
	report, err := volumelog.ExamineRecords(ctx, u.to, id)
	if report.Has(volumelog.ErrCopyUnfinished) {
		_, err = u.copyVolume(ctx, id)
	}
	return err
}

// carryPurged never passes a purge on: the new bucket may be a backup that was made for this case.
func (u *unlisted) carryPurged(ctx context.Context, id uuid.UUID, pinned bool) error {
	stale, err := volumelog.HasCopy(ctx, u.to, id)
	switch {
	case err != nil:
	case stale:
		u.warnings[id] = fmt.Sprintf("volume %s was purged after it was copied, and %s still holds an old state of it; to delete that too, run: isergate bucket purge %s %s --force",
			u.describe(ctx, id), u.request.To, buckets.Quote(u.request.To), id)
	case pinned:
		_, err = u.copyVolume(ctx, id)
	default:
		err = u.resume(ctx, id)
	}
	return err
}

func (u *unlisted) copyVolume(ctx context.Context, id uuid.UUID) ([]volumelog.Mirrored, error) {
	m := volumelog.Copier{From: u.from, To: u.to}
	done, err := m.RunOn(ctx, id)
	u.objects += int(m.Objects.Load())
	for _, v := range done {
		err = cmp.Or(err, v.Err)
	}
	if err != nil {
		return nil, err
	}
	return done, nil
}

// nameUnchecked warns of the copies that cannot be compared with the old bucket.
func (u *unlisted) nameUnchecked(ctx context.Context) error {
	text := fmt.Sprintf("%s cannot be read (%v), so deleted volumes and those of other sites were not brought up to date. "+
		"If the bucket still exists, repeat the command before you retire it", u.request.From, u.lost)
	ids, err := u.pending(ctx, u.to)
	var mu sync.Mutex
	interrupted := fleet.EachVolume(ids, parallelVolumes, func(id uuid.UUID) error {
		if v, err := volumelog.Inspect(ctx, u.to, id, false); !errors.Is(err, volumelog.ErrNoVolume) {
			mu.Lock()
			defer mu.Unlock()
			u.warnings[id] = fmt.Sprintf("volume %s may be stale in %s", label(v.Name, id), u.request.To)
		}
		return ctx.Err()
	})
	u.warnings[uuid.Nil] = text
	return cmp.Or(err, interrupted)
}

func (u *unlisted) copyCommand(id uuid.UUID) string {
	return fmt.Sprintf("isergate bucket copy %s %s --volume %s", buckets.Quote(u.request.From), buckets.Quote(u.request.To), id)
}

// describe names a volume as far as either bucket tells.
func (u *unlisted) describe(ctx context.Context, id uuid.UUID) string {
	v, _ := volumelog.Inspect(ctx, u.from, id, false)
	if v.Name == "" {
		v, _ = volumelog.Inspect(ctx, u.to, id, false)
	}
	return label(v.Name, id)
}

func label(name string, id uuid.UUID) string {
	if name == "" {
		return id.String()
	}
	return fmt.Sprintf("%q (%s)", name, id)
}

// report adds the outcome to a result, with the mapped snapshots that are read from the old bucket.
func (u *unlisted) report(out *api.Repointed) {
	out.ObjectsCopied += u.objects
	for _, v := range u.copied {
		out.Copied = append(out.Copied, v.label)
	}
	slices.Sort(out.Copied)
	out.Warnings = append(out.Warnings, slices.Sorted(maps.Values(u.warnings))...)
	for _, t := range u.Catalog.State().Targets {
		for _, lun := range t.LUNs {
			if lun.Snapshot.Bucket == u.request.From {
				out.Warnings = append(out.Warnings, fmt.Sprintf("LUN %d of %s still reads snapshot %s from %s: run \"isergate lun unmap %s %d\", and map it again with --from %s",
					lun.Number, t.Name, lun.Snapshot.Name, u.request.From, t.Name, lun.Number, buckets.Quote(u.request.To)))
			}
		}
	}
}
