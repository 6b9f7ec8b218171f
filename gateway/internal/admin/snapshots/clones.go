package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// CloneVolume implements api.SnapshotService.
func (a *Service) CloneVolume(ctx context.Context, name string, r api.CloneVolume) (api.Volume, error) {
	var past volumelog.PastState
	id, err := base.WithVolume(a.opt.Node, name, func(parent *volume.Volume, _ *cache.Volume) (_ uuid.UUID, err error) {
		if r.At != nil {
			if past, err = a.findPast(ctx, parent, r.Snapshot, *r.At); err != nil {
				return uuid.Nil, err
			}
		}
		return a.clone(ctx, parent, r, past)
	})
	if err != nil {
		return api.Volume{}, err
	}
	if r.Target != "" || len(r.Labels) > 0 {
		if _, err := a.opt.Volumes.Update(func(s *catalog.State) error { return finishClone(s, id, r) }); err != nil {
			return api.Volume{}, fmt.Errorf("volume %s was cloned, but not mapped or labelled: %w", r.Name, err)
		}
	}
	v, err := a.opt.VolumeVerbs.FinishNew(ctx, id, settings.ForClone(r))
	if err == nil {
		a.opt.Volumes.AwaitFlatten(ctx, id)
	}
	v.AsOf = past.Time.UTC()
	return v, err
}

// clone uses past only if the request has a time.
func (a *Service) clone(ctx context.Context, parent *volume.Volume, r api.CloneVolume, past volumelog.PastState) (uuid.UUID, error) {
	if err := a.opt.Volumes.Refresh(); err != nil {
		return uuid.Nil, err
	}
	draft := a.opt.Catalog.State()
	var earlier *catalog.Volume // what an earlier attempt may have created
	if api.IsIdempotent(ctx) {
		earlier = rules.NameHolder(&draft, r.Name)
	}
	from, err := cloneSource(&draft, parent, r.Snapshot, earlier)
	if err != nil {
		return uuid.Nil, err
	}
	isOrigin := func(o *api.Origin) bool { return o.SnapshotUUID == from.ID.String() }
	if r.At != nil {
		from.SizeBytes, isOrigin = past.SizeBytes, func(o *api.Origin) bool { return volume.IsPastOrigin(o, past) }
	} else if r.Snapshot == "" {
		isOrigin = volume.IsLiveOrigin
	}
	patch, of := settings.ForClone(r), parent.Entry()
	entry, err := a.opt.VolumeVerbs.NewEntry(ctx, api.CreateVolume{Name: r.Name, SizeBytes: cmp.Or(r.SizeBytes, from.SizeBytes), BlockSize: of.BlockSize}, patch, of)
	if err != nil {
		return uuid.Nil, err
	}
	if entry.Bucket = of.Bucket; entry.SizeBytes < from.SizeBytes {
		return uuid.Nil, rules.Invalid("the origin holds a disk of %s: choose at least that size", units.Size(from.SizeBytes))
	}
	if earlier != nil {
		return a.existingClone(ctx, patch, entry, parent.ID, isOrigin)
	}
	if r.Target != "" || r.LUN != nil || len(r.Labels) > 0 { // refuse now what would fail at the end
		draft = draft.Clone()
		draft.Volumes = append(draft.Volumes, entry)
		err = finishClone(&draft, entry.ID, r)
	}
	if err := cmp.Or(err, checkIntact(parent, from), a.requireBucket(ctx, parent)); err != nil {
		return uuid.Nil, err
	}
	err = a.opt.VolumeVerbs.WithinQuota(ctx, entry, func(ctx context.Context) (err error) {
		defer a.opt.Buckets.Meter.Once(parent.ID)() // its uploader writes the pin
		ctx, finish := a.opt.Fleet.Operations.StartReading(ctx, "clone", &entry)
		defer func() { finish(err) }()
		if r.At != nil {
			return parent.ClonePast(ctx, past, entry)
		} else if r.Snapshot == "" {
			return parent.CloneLive(ctx, entry)
		}
		return parent.Clone(ctx, from, entry)
	})
	if api.IsIdempotent(ctx) && api.ReasonOf(err) == api.ReasonAlreadyExists { // an earlier attempt is still running
		err = rules.Conflict("volume %s is being created: retry", r.Name).Because(api.ReasonInProgress)
	}
	return entry.ID, err
}

// cloneSource returns the snapshot to clone. For a live volume it has only a size.
func cloneSource(s *catalog.State, parent *volume.Volume, snapshot string, earlier *catalog.Volume) (from cache.Snapshot, _ error) {
	if snapshot != "" {
		return parent.Snapshot(snapshot)
	}
	if from.SizeBytes = parent.Entry().SizeBytes; earlier != nil { // the parent may have grown since
		from.SizeBytes = min(from.SizeBytes, earlier.SizeBytes)
	}
	return from, rules.Require(s, rules.LiveClones)
}

// existingClone returns the clone that an earlier attempt of a request created.
func (a *Service) existingClone(ctx context.Context, p settings.Patch, want catalog.Volume, parent uuid.UUID, isOrigin func(*api.Origin) bool) (uuid.UUID, error) {
	id, err := a.opt.VolumeVerbs.ExistingVolume(api.CreateVolume{Name: want.Name}, p, want)
	if err != nil {
		return id, err
	}
	v, err := a.opt.AwaitServed(ctx, id)
	o := v.Origin
	if engine := a.opt.Volumes.Engine(id); o == nil && engine != nil { // it may have been flattened since
		ancestor, _ := engine.Origin()
		o = volume.APIOrigin(new(a.opt.Catalog.State()), ancestor)
	}
	same := o != nil && o.VolumeUUID == parent.String() && isOrigin(o)
	if err == nil && !same {
		err = rules.Conflict("volume %s already exists with a different origin: choose another name", want.Name).Because(api.ReasonAlreadyExists)
	}
	return id, err
}

// finishClone adds the labels and the mapping of a request. It can be repeated.
func finishClone(s *catalog.State, id uuid.UUID, r api.CloneVolume) error {
	if !rules.Allows(s.VolumeByID(id), rules.Manage) {
		return rules.Conflict("it was deleted meanwhile")
	}
	if _, err := rules.ChangeLabels(s, id, api.ChangeLabels{Set: r.Labels}); err != nil || rules.ExistingLUN(s, r.Target, id, r.LUN) != nil {
		return err
	}
	return rules.AddMapping(s, id, r.Target, r.LUN)
}

// FlattenVolume implements api.SnapshotService.
func (a *Service) FlattenVolume(ctx context.Context, name string) (api.Volume, error) {
	return base.WithVolume(a.opt.Node, name, func(v *volume.Volume, engine *cache.Volume) (api.Volume, error) {
		if err := cmp.Or(engine.Serving(), a.requireBucket(ctx, v)); err != nil {
			return api.Volume{}, err
		}
		origin, _ := engine.Origin()
		if origin.Volume == uuid.Nil {
			return api.Volume{}, rules.Conflict("volume %s is not a clone, so it shares no data with a parent", v.Name())
		}
		if err := a.flatten(ctx, v, engine); err != nil {
			return api.Volume{}, err
		}
		a.opt.Events.Emit("info", "volume_flattened", v.ID, fmt.Sprintf("volume %s was flattened", v.Name()))
		a.opt.VolumeVerbs.ReleaseClones(ctx, origin.Volume, v.ID)
		return a.opt.Describe(v), nil
	})
}

// flatten lists its operation once the amount to copy is known.
func (a *Service) flatten(ctx context.Context, v *volume.Volume, engine *cache.Volume) error {
	defer a.opt.Buckets.Meter.Once(v.ID)()
	var copied atomic.Int64
	var listed sync.Once
	finish := func(error) {}
	err := engine.Flatten(meter.WithJob(ctx, meter.Flatten), func(done, total int64) {
		copied.Store(done)
		listed.Do(func() {
			finish = a.opt.Fleet.Operations.Start(api.Operation{Kind: "flatten", Volume: v.Name(), VolumeUUID: v.ID.String(), Total: total}, copied.Load)
		})
	})
	listed.Do(func() {}) // a cancelled copy may still report
	finish(err)
	return err
}
