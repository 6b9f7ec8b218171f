package admin

import (
	"cmp"
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

var _ api.SnapshotService = (*Service)(nil)

// withVolume runs a snapshot verb on a volume of this node, and explains the engine's errors.
func withVolume[T any](a *Service, name string, f func(*volume.Volume, *cache.Volume) (T, error)) (none T, _ error) {
	v, err := a.volumeByName(name)
	if err != nil {
		return none, err
	}
	engine, err := v.Served()
	if err = cmp.Or(rules.Allow(v.Entry(), rules.Read), err); err != nil {
		return none, err
	}
	out, err := f(v, engine)
	if err != nil {
		return none, explainSnapshot(v.Name(), explainStandby(v, err))
	}
	return out, nil
}

var snapshotErrors = []struct {
	err    error
	code   api.Code
	reason api.Reason
	advice string
}{
	{volumelog.ErrNoSnapshot, api.CodeNotFound, api.ReasonSnapshotNotFound, `: see "isergate snapshot list"`},
	{volumelog.ErrSnapshotExists, api.CodeConflict, api.ReasonAlreadyExists, ""},
	{volumelog.ErrSnapshotLimit, api.CodeConflict, api.ReasonLimitReached, ""},
	{volumelog.ErrNoHistory, api.CodeConflict, api.ReasonNotInHistory, `: see "isergate volume history"`},
	{cache.ErrKeyMissing, api.CodeConflict, api.ReasonKeyMissing, ""},
	{cache.ErrBucketDamaged, api.CodeConflict, api.ReasonBucketDamaged, `: see "isergate volume verify"`},
	{objectstore.ErrCorrupt, api.CodeConflict, api.ReasonBucketDamaged, `: see "isergate volume verify"`},
	{cache.ErrHoldExpired, api.CodeConflict, api.ReasonInProgress, ": retry"},
	{objectstore.ErrFull, api.CodeUnavailable, api.ReasonBucketFull, ": " + api.FreeSpaceAdvice},
	{homemap.ErrNoSpace, api.CodeUnavailable, api.ReasonNoDiskSpace, ""},
	{cache.ErrFenced, api.CodeUnavailable, "", `: see "isergate volume show"`},
	{volumelog.ErrInvalid, api.CodeInvalid, "", ""},
}

// explainSnapshot gives an error of the engine its API code.
func explainSnapshot(volume string, err error) error {
	if api.CodeOf(err) != api.CodeInternal {
		return err
	}
	for _, e := range snapshotErrors {
		if errors.Is(err, e.err) {
			return api.Errorf(e.code, "volume %s: %w%s", volume, err, e.advice).Because(e.reason)
		}
	}
	return api.Errorf(api.CodeUnavailable, "volume %s: %w", volume, err)
}

// requireBucket refuses at once what would otherwise wait for the end of an outage.
func (a *Service) requireBucket(ctx context.Context, v *volume.Volume) error {
	a.opt.Buckets.Ask(ctx, v.Entry().Bucket)
	if since, why := a.opt.Buckets.Outage(v.Entry().Bucket); since != nil {
		return api.Errorf(api.CodeUnavailable, "bucket unreachable for volume %s: %s: retry when it is back", v.Name(), why)
	}
	return nil
}

// checkIntact refuses to make a volume's content from a snapshot that is known to be damaged.
func checkIntact(v *volume.Volume, s cache.Snapshot) error {
	if s.Damage == "" {
		return nil
	}
	return conflict(`snapshot %s@%s is damaged: %s: put the object back and run "isergate volume verify %[1]s"`, v.Name(), s.Name, s.Damage).Because(api.ReasonBucketDamaged)
}

func (a *Service) describeSnapshot(v *volume.Volume, s cache.Snapshot) api.Snapshot {
	state := a.opt.Catalog.State()
	return volume.APISnapshot(&state, v.Entry(), s)
}

// Snapshots implements api.SnapshotService.
func (a *Service) Snapshots(_ context.Context, name string) ([]api.Snapshot, error) {
	return withVolume(a, name, func(v *volume.Volume, _ *cache.Volume) ([]api.Snapshot, error) {
		all, err := v.Snapshots()
		state := a.opt.Catalog.State()
		return volume.APISnapshots(&state, v.Entry(), all), err
	})
}

// Snapshot implements api.SnapshotService.
func (a *Service) Snapshot(_ context.Context, name, snapshot string) (api.Snapshot, error) {
	return withVolume(a, name, func(v *volume.Volume, _ *cache.Volume) (api.Snapshot, error) {
		s, err := v.Snapshot(snapshot)
		return a.describeSnapshot(v, s), err
	})
}

func (a *Service) checkNewSnapshot(name string) error {
	if volumelog.ValidateSnapshotName(name) != nil {
		return invalid(`invalid snapshot name %.80q: use 1 to 64 letters, digits and "._:-", the first a letter or digit`, name)
	}
	if _, err := uuid.Parse(name); err == nil {
		return invalid("invalid snapshot name %q: it must not be a UUID", name)
	}
	return a.opt.Volumes.Require(rules.Snapshots)
}

// CreateSnapshot implements api.SnapshotService.
func (a *Service) CreateSnapshot(ctx context.Context, name string, r api.CreateSnapshot) (api.Snapshot, error) {
	if err := a.checkNewSnapshot(r.Name); err != nil {
		return api.Snapshot{}, err
	}
	taken, err := a.takeLabelled(ctx, r.Labels, r.Retain, func() ([]api.Snapshot, error) {
		return withVolume(a, name, func(v *volume.Volume, _ *cache.Volume) ([]api.Snapshot, error) {
			s, err := v.CreateSnapshot(ctx, r.Name, cache.SnapshotOptions{})
			if errors.Is(err, volumelog.ErrSnapshotExists) && api.IsIdempotent(ctx) {
				s, err = v.Snapshot(r.Name)
			}
			return []api.Snapshot{a.describeSnapshot(v, s)}, err
		})
	})
	if err != nil {
		return api.Snapshot{}, err
	}
	return taken[0], nil
}

// WaitSnapshot implements api.SnapshotService.
func (a *Service) WaitSnapshot(ctx context.Context, name, snapshot string) (api.Snapshot, error) {
	return withVolume(a, name, func(v *volume.Volume, engine *cache.Volume) (api.Snapshot, error) {
		s, err := engine.WaitSnapshot(ctx, snapshot)
		return a.describeSnapshot(v, s), err
	})
}

// DeleteSnapshot implements api.SnapshotService.
func (a *Service) DeleteSnapshot(ctx context.Context, name, snapshot string) error {
	_, err := withVolume(a, name, func(v *volume.Volume, _ *cache.Volume) (any, error) {
		return nil, v.DeleteSnapshot(ctx, snapshot)
	})
	return err
}

// DiffSnapshots implements api.SnapshotService.
func (a *Service) DiffSnapshots(ctx context.Context, name, from, to string, offset int64) (api.SnapshotDiff, error) {
	return withVolume(a, name, func(v *volume.Volume, engine *cache.Volume) (api.SnapshotDiff, error) {
		s, err := v.Snapshot(to)
		page := api.SnapshotDiff{To: s.ID.String(), SizeBytes: s.SizeBytes, Ranges: []api.ChangedRange{}}
		if err == nil && from != "" {
			s, err = v.Snapshot(from)
			page.From = s.ID.String()
		}
		if err == nil {
			err = a.requireBucket(ctx, v)
		}
		if err == nil {
			err = engine.DiffSnapshots(ctx, page.From, page.To, func(c volumelog.Change) error { return addChange(&page, offset, c) })
		}
		if errors.Is(err, errPageFull) {
			err = nil
		}
		return page, err
	})
}

var errPageFull = errors.New("the page is full")

// addChange adds the part of a change that lies at or after offset.
func addChange(page *api.SnapshotDiff, offset int64, c volumelog.Change) error {
	switch start, end := max(offset, int64(c.Offset)), int64(c.Offset+c.Length); {
	case start >= end:
	case len(page.Ranges) == api.MaxDiffRanges:
		page.NextOffset = start
		return errPageFull
	default:
		page.Ranges = append(page.Ranges, api.ChangedRange{Offset: start, Length: end - start, Zero: c.Zero})
	}
	return nil
}

// RollbackVolume implements api.SnapshotService.
func (a *Service) RollbackVolume(ctx context.Context, name string, r api.RollbackVolume) (api.Volume, error) {
	return withVolume(a, name, func(v *volume.Volume, _ *cache.Volume) (api.Volume, error) {
		if r.At != nil {
			return a.rollbackToPast(ctx, v, r)
		}
		s, err := v.Snapshot(r.Snapshot)
		if err == nil {
			err = cmp.Or(checkIntact(v, s), a.requireBucket(ctx, v))
		}
		if err != nil {
			return api.Volume{}, err
		}
		ctx, finish := a.opt.Fleet.Operations.StartReading(ctx, "rollback", v.Entry())
		err = v.Rollback(ctx, s)
		finish(err)
		return a.describe(v), err
	})
}
