package stores

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	mirrorWaitPoll     = 250 * time.Millisecond
	mirrorWaitParallel = 64
	mirrorKeysLimit    = 20 * time.Second
)

// WaitMirror implements api.MirrorService. It follows volumes through failovers.
func (a *Service) WaitMirror(ctx context.Context, name string, r api.WaitMirror) (api.Mirror, error) {
	if !(r.TimeoutSeconds >= 0 && r.TimeoutSeconds <= maxMirrorDelay.Seconds()) {
		return api.Mirror{}, rules.Invalid("invalid timeout of %g seconds", r.TimeoutSeconds)
	}
	waiting, limit := ctx, time.Duration(r.TimeoutSeconds*float64(time.Second))
	if limit > 0 {
		var cancel context.CancelFunc
		waiting, cancel = context.WithTimeout(ctx, limit)
		defer cancel()
	}
	var verified verifiedSum
	err := a.opt.Fleet.EachOwner(waiting, func() ([]uuid.UUID, error) {
		verified.Volumes, verified.Objects = 0, 0 // a retry reads them again, but the repairs are done
		return a.mirroredVolumes(name, r)
	}, func(ctx context.Context, n fleet.Node, ids []uuid.UUID) error {
		there, err := n.WaitMirrorHere(ctx, name, api.WaitMirror{Volumes: uuid.UUIDs(ids).Strings(), Verify: r.Verify, UploadedOnly: r.UploadedOnly})
		verified.add(there)
		return err
	})
	if err != nil && (waiting.Err() == nil || ctx.Err() != nil) {
		return api.Mirror{}, err
	}
	m, missing := a.mirror(ctx, name)
	if err == nil && m.State == api.MirrorUnmirrored && len(r.Volumes) == 0 {
		return api.Mirror{}, rules.Conflict(`mirror %s has only the volumes of its source: %s: see "isergate problem list"`, name, m.Error)
	}
	if err == nil || missing != nil {
		if r.Verify {
			m.Verified = &verified.MirrorVerified
		}
		return m, missing
	}
	why := "it is " + m.State
	if m.Error != "" {
		why = m.Error
	} else if m.State == api.MirrorCurrent {
		why = `uploads are behind: see "isergate status"`
	}
	return api.Mirror{}, api.Errorf(api.CodeTimeout, "mirror %s did not catch up in %s: %s", name, units.FormatDuration(limit), why)
}

// verifiedSum adds up the results of concurrent verifications.
type verifiedSum struct {
	mu sync.Mutex
	api.MirrorVerified
}

func (s *verifiedSum) add(v api.MirrorVerified) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Volumes, s.Objects, s.Replaced, s.Copied = s.Volumes+v.Volumes, s.Objects+v.Objects, s.Replaced+v.Replaced, s.Copied+v.Copied
}

// mirroredVolumes returns the volumes that a wait covers.
func (a *Service) mirroredVolumes(name string, r api.WaitMirror) (ids []uuid.UUID, _ error) {
	state := a.opt.Catalog.State()
	entry, err := rules.FindMirror(&state, name)
	if err != nil {
		return nil, err
	} else if entry.Switched {
		return nil, rules.Conflict(`mirror %s has replaced its source: use "isergate volume wait --level object"`, name)
	} else if a.opt.Mirrors.Duty(entry) == mirror.Inactive {
		return nil, a.whyInactive()
	}
	for _, name := range r.Volumes {
		v, err := rules.Find(&state, name)
		if err != nil {
			return nil, err
		} else if v.Bucket != entry.Source {
			return nil, rules.Conflict("volume %s is in %s, which mirror %s does not copy", v.Name, v.Bucket, entry.Name)
		}
		ids = append(ids, v.ID)
	}
	for _, v := range state.Volumes {
		if len(r.Volumes) == 0 && v.Bucket == entry.Source && rules.Allows(&v, rules.Manage) {
			ids = append(ids, v.ID)
		}
	}
	return ids, nil
}

// WaitMirrorHere implements api.MirrorService. CodeUnavailable means that the caller may start over.
func (a *Service) WaitMirrorHere(ctx context.Context, name string, r api.WaitMirror) (api.MirrorVerified, error) {
	var verified verifiedSum
	err := a.waitMirrorHere(ctx, name, r, &verified)
	return verified.MirrorVerified, err
}

func (a *Service) waitMirrorHere(ctx context.Context, name string, r api.WaitMirror, verified *verifiedSum) error {
	a.opt.Mirrors.Apply()
	m := a.opt.Mirrors.Find(name)
	if m == nil {
		return api.Errorf(api.CodeUnavailable, "this node does not run mirror %.100q", name)
	}
	var volumes []*volume.Volume
	var ids []uuid.UUID
	for _, name := range r.Volumes {
		v, err := a.opt.Lookup(name)
		if err != nil {
			return api.Errorf(api.CodeUnavailable, "%v", err)
		}
		volumes, ids = append(volumes, v), append(ids, v.ID)
	}
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	go func() {
		for backoff.Sleep(ctx, mirrorWaitPoll) == nil {
			if err := a.checkMirrored(m, volumes); err != nil {
				cancel(err)
			}
		}
	}()
	if r.Verify {
		_ = m.CheckRules(ctx) // the probe repeats it
	}
	complete := slices.DeleteFunc(slices.Clone(volumes), func(v *volume.Volume) bool { return r.UploadedOnly || v.Entry().InFirstImport() })
	var err error
	if !r.UploadedOnly {
		err = eachEngine(ctx, volumes, func(ctx context.Context, engine *cache.Volume) error { return engine.Wait(ctx, cache.Object) })
	}
	if err == nil && r.Verify {
		err = m.WaitSent(ctx, ids...)
	}
	if (err == nil || errors.Is(err, objectstore.ErrArchived)) && r.Verify { // they may be readable again
		err = eachEngine(ctx, volumes, func(ctx context.Context, engine *cache.Volume) error {
			v, err := m.Verify(ctx, engine.ID())
			verified.add(api.MirrorVerified{Volumes: 1, Objects: v.Read, Replaced: v.Replaced, Copied: v.Copied})
			return err
		})
	}
	if err == nil {
		err = m.Wait(ctx, ids...)
	}
	if err == nil {
		err = eachEngine(ctx, complete, func(ctx context.Context, engine *cache.Volume) error {
			_, err := buckets.CheckRecords(ctx, m.To, engine.ID())
			if receipt, ok := m.Receipt(engine.ID()); err == nil && ok && a.mayInheritFromDeleted(engine) {
				_, err = receipt.Check(ctx, m.To, volumelog.DepthListing)
			}
			return err
		})
	}
	switch {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case errors.Is(err, volumelog.ErrDiverged):
		for _, v := range volumes {
			if s := m.Status(v.ID); s.State == mirror.Diverged {
				return rules.Conflict("mirror %s has diverged: volume %s: %s", name, v.Name(), a.opt.Mirrors.Explain(m, s.Err))
			}
		}
	case a.opt.Mirrors.Find(name) != m, errors.Is(err, cache.ErrStandby), errors.Is(err, cache.ErrOpening), errors.Is(err, cache.ErrClosed), api.CodeOf(err) == api.CodeUnavailable:
		return api.Errorf(api.CodeUnavailable, "%w", err)
	}
	return rules.Conflict("mirror %s: %s", name, a.opt.Mirrors.Explain(m, err))
}

// mayInheritFromDeleted reports false if every ancestor that a volume needs is known to be listed.
// The remains of a deleted one are copied as they are, and no owner knows whether they are complete.
func (a *Service) mayInheritFromDeleted(engine *cache.Volume) bool {
	for range engine.CloneDepth() {
		parent, needed := engine.Origin()
		if !needed {
			return false
		}
		v := a.opt.Volumes.Get(parent.Volume)
		if v == nil {
			return true
		} else if engine = v.Engine(); engine == nil {
			return true
		}
	}
	return false
}

// checkMirrored returns an error if one of the volumes has left this node or the mirror's source.
func (a *Service) checkMirrored(m *mirror.Mirror, volumes []*volume.Volume) error {
	state := a.opt.Catalog.State()
	for _, v := range volumes {
		if entry := state.VolumeByID(v.ID); entry == nil || entry.Bucket != m.From.URL() || !v.Copy.Assigned() {
			return api.Errorf(api.CodeUnavailable, "volume %s has moved or was deleted", v.Name())
		}
	}
	return nil
}

func eachEngine(ctx context.Context, volumes []*volume.Volume, f func(context.Context, *cache.Volume) error) error {
	each, ctx := errgroup.WithContext(ctx)
	each.SetLimit(mirrorWaitParallel)
	for _, v := range volumes {
		each.Go(func() error {
			engine, err := v.Served()
			if err == nil {
				err = f(ctx, engine)
			}
			if err != nil {
				return fmt.Errorf("volume %s: %w", v.Name(), err)
			}
			return nil
		})
	}
	return each.Wait()
}

// awaitMirroredKeys waits for the mirrors after a rotation. Until then they need the old master key.
func (a *Service) awaitMirroredKeys(ctx context.Context) error {
	state := a.opt.Catalog.State()
	for _, m := range state.Mirrors {
		r := api.WaitMirror{UploadedOnly: true, TimeoutSeconds: mirrorKeysLimit.Seconds()}
		for _, v := range state.Volumes {
			if v.Encrypted && rules.Allows(&v, rules.Manage) && v.Bucket == m.Source && !m.Switched {
				r.Volumes = append(r.Volumes, v.ID.String())
			}
		}
		if len(r.Volumes) == 0 {
			continue
		}
		if _, err := a.WaitMirror(ctx, m.Name, r); err != nil {
			return api.Errorf(api.CodeUnavailable, `the keys were rotated, but a mirror still needs the old master key: keep it until "isergate mirror wait %s" succeeds: %v`, m.Name, err)
		}
	}
	return nil
}
