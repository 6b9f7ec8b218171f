package volumes

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
)

const (
	// claimLifetime bounds a request that counts against a quota, and so what a crash leaves charged.
	claimLifetime = 15 * time.Minute
	maxClaims     = 256 // per scope
	// keptPerVolume bounds a scope's volumes together with its deleted ones, in the site's own ratio.
	keptPerVolume = 1 + catalog.MaxTrashed/catalog.MaxVolumes
)

// WithinQuota runs grow, which lists, undeletes or enlarges a volume, if the caller's quota has room
// for it as want describes it. Until grow returns, a claim reserves that room on all nodes.
func (a *Service) WithinQuota(ctx context.Context, want catalog.Volume, grow func(context.Context) error) error {
	scope := api.ScopeOf(ctx)
	if scope.QuotaBytes == 0 && scope.MaxVolumes == 0 {
		return grow(ctx)
	}
	claim := catalog.QuotaClaim{ID: uuid.New(), For: want.ID, Volume: want.Name, Bytes: want.SizeBytes, Expires: time.Now().Add(claimLifetime).UTC()}
	ctx, cancel := context.WithDeadline(ctx, claim.Expires)
	defer cancel()
	if _, err := a.opt.Catalog.Update(func(s *catalog.State) error { return addClaim(s, scope, claim, time.Now()) }); err != nil {
		return err
	}
	err := grow(ctx)
	if errors.Is(err, catalog.ErrUncertain) {
		return err // it may still be committed, so the claim stays
	}
	if _, failed := a.opt.Catalog.Update(func(s *catalog.State) error {
		s.QuotaClaims = slices.DeleteFunc(s.QuotaClaims, func(c catalog.QuotaClaim) bool { return c.ID == claim.ID })
		return nil
	}); failed != nil {
		a.opt.Logger.Warn("cannot release a quota claim; it expires", "volume", want.Name, "err", failed)
	}
	return err
}

// resize is Volume.Resize within the caller's quota.
func (a *Service) resize(ctx context.Context, v *volume.Volume, size int64) error {
	want, scope := *v.Entry(), api.ScopeOf(ctx)
	if mayPin := scope.Prefix == "" || scope.AllowPinning; want.Pinned && size > want.SizeBytes && !mayPin {
		return api.Errorf(api.CodeForbidden, "permission denied: volume %s is pinned, so growing it takes more of the shared read cache: "+
			"use a token that was created with --allow-pinning", want.Name).Because(api.ReasonOutOfScope)
	}
	if scope.QuotaBytes == 0 || size <= want.SizeBytes {
		return v.Resize(ctx, size)
	}
	want.SizeBytes = size
	// A caller that hung up would otherwise end the claim, although the volume has grown.
	return a.WithinQuota(context.WithoutCancel(ctx), want, func(ctx context.Context) error { return v.Resize(ctx, size) })
}

func addClaim(s *catalog.State, scope api.Scope, claim catalog.QuotaClaim, now time.Time) error {
	if rules.NameHolder(s, claim.Volume) != nil && s.VolumeByID(claim.For) == nil { // a retry needs no room to learn this
		return rules.Conflict("volume %q already exists: choose another name", claim.Volume).Because(api.ReasonAlreadyExists)
	}
	s.QuotaClaims = slices.DeleteFunc(s.QuotaClaims, func(c catalog.QuotaClaim) bool { return !c.Counts(now) })
	pending, retried := 0, false
	for _, c := range s.QuotaClaims {
		if scope.Includes(c.Volume) {
			pending, retried = pending+1, retried || c.Volume == claim.Volume
		}
	}
	sizes := s.Provisioned(scope.Prefix, now)
	if err := checkVolumeCount(s, scope, sizes, claim); err != nil && retried {
		return errEarlierRequest(claim)
	} else if err != nil {
		return err
	}
	before := sum(sizes)
	s.QuotaClaims = append(s.QuotaClaims, claim)
	more, free := sum(s.Provisioned(scope.Prefix, now))-before, max(0, scope.QuotaBytes-before)
	switch exceeded := scope.QuotaBytes > 0 && more > free; {
	case exceeded && retried:
		return errEarlierRequest(claim)
	case exceeded:
		return rules.Conflict("volume %s needs %s, and %s of the quota of %s are left: delete a volume, or use a token with a larger quota",
			claim.Volume, units.Size(more), units.Size(free), units.Size(scope.QuotaBytes)).Because(api.ReasonQuotaExceeded)
	case pending >= maxClaims:
		return rules.Conflict("%d requests in this scope are in flight or were interrupted: retry later", pending).Because(api.ReasonInProgress)
	}
	return nil
}

func errEarlierRequest(claim catalog.QuotaClaim) error {
	return rules.Conflict("an earlier request for volume %s is in flight or was interrupted, and the quota has no room for both: retry later",
		claim.Volume).Because(api.ReasonInProgress)
}

// checkVolumeCount refuses a claim that adds a volume to those counted, beyond the scope's limit.
// Deleted volumes limit new ones, so that a deletion never fails for it.
func checkVolumeCount(s *catalog.State, scope api.Scope, counted map[uuid.UUID]int64, claim catalog.QuotaClaim) error {
	if _, has := counted[claim.For]; has || scope.MaxVolumes == 0 {
		return nil
	}
	deleted := 0
	for i := range s.Volumes {
		if v := &s.Volumes[i]; v.Trashed() && scope.Includes(v.Trash.Name) && counted[v.ID] == 0 {
			deleted++
		}
	}
	switch isNew := s.VolumeByID(claim.For) == nil; {
	case len(counted) >= scope.MaxVolumes:
		return rules.Conflict("the token's limit of %s is reached: delete a volume, or use a token with a larger --max-volumes",
			units.Count(scope.MaxVolumes, "volume")).Because(api.ReasonQuotaExceeded)
	case isNew && len(counted)+deleted >= keptPerVolume*scope.MaxVolumes:
		return rules.Conflict(`the token's limit of %d volumes, deleted ones included, is reached: purge some of "isergate volume list --deleted"`,
			keptPerVolume*scope.MaxVolumes).Because(api.ReasonQuotaExceeded)
	}
	return nil
}

func sum(sizes map[uuid.UUID]int64) (total int64) {
	for _, size := range sizes {
		total += size
	}
	return total
}

// ScopeCapacity is the Capacity that a scoped token sees.
func (a *Service) ScopeCapacity(scope api.Scope) api.Capacity {
	state := a.opt.Catalog.State()
	sizes := state.Provisioned(scope.Prefix, time.Now())
	c := api.Capacity{
		Volumes: len(sizes), MaxVolumes: cmp.Or(scope.MaxVolumes, catalog.MaxVolumes), MinVolumeBytes: catalog.MinVolumeBytes, MaxVolumeBytes: catalog.MaxVolumeBytes,
		ProvisionedBytes: sum(sizes), QuotaBytes: scope.QuotaBytes,
	}
	if scope.QuotaBytes > 0 {
		c.AvailableBytes = new(max(0, scope.QuotaBytes-c.ProvisionedBytes))
	}
	return c
}
