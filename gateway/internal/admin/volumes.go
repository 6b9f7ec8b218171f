package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
)

// lookup returns a volume by name or UUID.
func (a *Service) lookup(name string) (*volume.Volume, error) {
	state := a.opt.Catalog.State()
	entry, err := rules.Find(&state, name)
	if err != nil {
		return nil, err
	}
	if a.opt.Volumes.Get(entry.ID) == nil {
		a.opt.Volumes.Reconcile() // another node has just listed it
	}
	if v := a.opt.Volumes.Get(entry.ID); v != nil {
		return v, nil
	}
	return nil, conflict("volume %s is not open yet", entry.Name).Because(api.ReasonInProgress)
}

// volumeByName is lookup for verbs that refuse a volume that is being deleted.
func (a *Service) volumeByName(name string) (*volume.Volume, error) {
	v, err := a.lookup(name)
	if err != nil {
		return nil, err
	}
	return v, rules.Allow(v.Entry(), rules.Manage)
}

func (a *Service) describe(v *volume.Volume) api.Volume {
	state := a.opt.Catalog.State()
	return v.Describe(&state)
}

// Volumes implements api.Service.
func (a *Service) Volumes(context.Context) ([]api.Volume, error) {
	state := a.opt.Catalog.State()
	out := []api.Volume{}
	for _, v := range a.opt.Volumes.All() {
		out = append(out, v.Describe(&state))
	}
	slices.SortFunc(out, func(a, b api.Volume) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// Volume implements api.Service.
func (a *Service) Volume(_ context.Context, name string) (api.Volume, error) {
	v, err := a.lookup(name)
	if err != nil {
		return api.Volume{}, err
	}
	return a.describe(v), nil
}

// VolumeHistory implements api.HistoryService.
func (a *Service) VolumeHistory(_ context.Context, name string) (api.History, error) {
	v, err := a.lookup(name)
	if err != nil {
		return api.History{}, err
	}
	return v.History(), nil
}

// CreateVolume implements api.Service.
func (a *Service) CreateVolume(ctx context.Context, r api.CreateVolume) (api.Volume, error) {
	patch := settings.ForCreate(r)
	entry, err := a.newEntry(ctx, r, patch, nil)
	if err != nil {
		return api.Volume{}, err
	}
	if _, err := a.opt.Buckets.Open(ctx, entry.Bucket); err != nil {
		return api.Volume{}, api.Errorf(api.CodeUnavailable, "%w", err)
	}
	a.opt.Buckets.Ask(ctx, entry.Bucket) // so that the reply says whether it is reachable
	err = a.withinQuota(ctx, entry, func(context.Context) error { return a.opt.Volumes.Create(entry, labelAndMap(entry.ID, r)) })
	if api.IsIdempotent(ctx) && api.ReasonOf(err) == api.ReasonAlreadyExists {
		entry.ID, err = a.existingVolume(r, patch, entry)
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.finishNew(ctx, entry.ID, patch)
}

// finishNew waits until a new volume is served, and starts its history, which only its log can store.
// A repeated request completes this step, but never changes a history that is running.
func (a *Service) finishNew(ctx context.Context, id uuid.UUID, p settings.Patch) (api.Volume, error) {
	v, err := a.awaitServed(ctx, id)
	switch {
	case err != nil, p.HistorySeconds == nil, math.Abs(v.History.Seconds-*p.HistorySeconds) < 1:
		return v, err
	case v.History.Seconds != 0:
		return api.Volume{}, errExistsWith(v.Name, "history")
	}
	if err := a.changeAtOwner(ctx, id, api.ChangeVolume{HistorySeconds: p.HistorySeconds}); err != nil {
		return v, fmt.Errorf(`volume %s was created, but its history has not started: %w: run "isergate volume set %[1]s --history %[3]s"`,
			v.Name, err, units.FormatDuration(settings.Duration(*p.HistorySeconds)))
	}
	return a.describeAtOwner(ctx, id)
}

// labelAndMap returns the change that gives a new volume the labels and mapping of its request.
func labelAndMap(id uuid.UUID, r api.CreateVolume) func(*catalog.State) error {
	return func(s *catalog.State) error {
		if r.Labels != nil {
			if _, err := rules.ChangeLabels(s, id, api.ChangeLabels{Set: *r.Labels}); err != nil {
				return err
			}
		}
		return rules.AddMapping(s, id, r.Target, r.LUN)
	}
}

// serveTimeout bounds the wait for a new volume to be served with its contract met.
const serveTimeout = 15 * time.Second

// awaitServed waits until a new volume is served, and describes it. After serveTimeout it describes
// the volume as it is then.
func (a *Service) awaitServed(ctx context.Context, id uuid.UUID) (api.Volume, error) {
	for deadline := time.Now().Add(serveTimeout); ; {
		changed := a.opt.Volumes.Changed()
		v, err := a.describeAtOwner(ctx, id)
		switch state := cache.State(v.State); {
		case state == cache.StateFailed, state == cache.StateLocked, state == cache.StateFenced:
			return v, fmt.Errorf("volume %s is listed but not served: %s", v.Name, v.Reason)
		case state == cache.StateAvailable && v.ContractMet, time.Now().After(deadline), ctx.Err() != nil:
			return v, err
		}
		select {
		case <-ctx.Done():
		case <-changed:
		case <-time.After(time.Second): // a remote owner's progress is not signalled
		}
	}
}

// ChangeVolume implements api.Service. An invalid request changes nothing.
func (a *Service) ChangeVolume(ctx context.Context, name string, r api.ChangeVolume) (api.Volume, error) {
	v, err := a.volumeByName(name)
	if err != nil {
		return api.Volume{}, err
	}
	patch := settings.Patch{ChangeVolume: r}
	if err = a.checkChange(ctx, v, patch); err == nil && r.SizeBytes != nil {
		err = a.resize(ctx, v, *r.SizeBytes)
	}
	if err == nil {
		err = v.Change(a.settingsSite(), patch)
	}
	if err == nil && r.HistorySeconds != nil {
		_, err = withVolume(a, v.ID.String(), func(v *volume.Volume, _ *cache.Volume) (any, error) {
			keep := settings.Duration(*r.HistorySeconds)
			if err := a.checkHistoryProtection(v, keep); err != nil { // the steps above may have waited
				return nil, err
			}
			return nil, v.SetHistory(ctx, keep)
		})
	}
	if errors.Is(err, cache.ErrStandby) {
		err = fmt.Errorf("cannot change volume %s: %w", v.Name(), explainStandby(v, err))
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.describe(v), nil
}

// checkChange validates a whole request. A volume that it pins, or grows while pinned, must fit.
func (a *Service) checkChange(ctx context.Context, v *volume.Volume, p settings.Patch) error {
	draft := *v.Entry()
	err := p.Apply(a.settingsSite(), &draft)
	if err == nil {
		err = a.opt.Volumes.Require(p.Features()...)
	}
	if err == nil && p.HistorySeconds != nil {
		err = cmp.Or(rules.Allow(&draft, rules.Read), a.checkHistoryProtection(v, settings.Duration(*p.HistorySeconds)))
	}
	size := *cmp.Or(p.SizeBytes, &draft.SizeBytes) // Resize refuses a smaller one
	if err == nil && draft.Pinned && (p.Cache != nil || p.SizeBytes != nil) && size >= draft.SizeBytes {
		err = a.checkPinEverywhere(ctx, v, api.CheckPin{SizeBytes: size})
	}
	return err
}

// RenameVolume implements api.Renamer.
func (a *Service) RenameVolume(_ context.Context, name string, r api.RenameVolume) (api.Volume, error) {
	if err := catalog.CheckVolumeName(r.Name); err != nil {
		return api.Volume{}, invalid("%w", err)
	}
	v, err := a.volumeByName(name)
	if err == nil {
		err = v.Rename(r.Name)
	}
	if err != nil {
		return api.Volume{}, err
	}
	return a.describe(v), nil
}

// DeleteVolume implements api.Service.
func (a *Service) DeleteVolume(ctx context.Context, name string, r api.DeleteVolume) error {
	v, err := a.lookup(name)
	if err != nil {
		return err
	}
	if r.PurgeAfterSeconds != nil {
		return a.trashVolume(v, r)
	}
	if v.Copy.Orphaned() && !r.Lost {
		return api.Errorf(api.CodeUnavailable, "cannot delete volume %s: no in-sync replica is online: bring one back, or discard its dirty data with --lost and restore the volume from its bucket", v.Name()).Because(api.ReasonNoReplica)
	}
	origin := a.describe(v).Origin
	if err = v.Delete(ctx, r); err == nil && r.Purge && origin != nil {
		a.releaseClones(ctx, uuid.MustParse(origin.VolumeUUID))
	}
	if errors.Is(err, cache.ErrStandby) {
		return fmt.Errorf("volume %s was not deleted: %w", v.Name(), explainStandby(v, err))
	}
	return err
}

// ClearReservations implements api.Service.
func (a *Service) ClearReservations(ctx context.Context, name string) (api.Reservations, error) {
	v, err := a.volumeByName(name)
	if err != nil {
		return api.Reservations{}, err
	}
	return v.ClearReservations(ctx)
}
