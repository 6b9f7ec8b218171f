package admin

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/units"
)

const (
	// maxPrefix is short enough for a deleted volume's name to keep the prefix.
	maxPrefix        = 32
	maxTokenValidity = 3650 * 24 * time.Hour
	// restrictedHash marks the hash of a token with a scope or an expiry. No secret matches it in a
	// version that would ignore the two.
	restrictedHash = "restricted:"

	// claimLifetime bounds a request that counts against a quota, and so what a crash leaves charged.
	claimLifetime = 15 * time.Minute
	maxClaims     = 256 // per scope
)

// restrict gives a new token the scope and the expiry of its request.
func restrict(t *catalog.Token, r api.CreateAccessToken) error {
	switch s := r.Scope; {
	case s == api.Scope{} && r.ValidSeconds == nil:
		return nil
	case r.ValidSeconds != nil && !(*r.ValidSeconds >= 1 && *r.ValidSeconds <= maxTokenValidity.Seconds()):
		return invalid("invalid lifetime of %g seconds: use 1s to 3650d", *r.ValidSeconds)
	case s == api.Scope{}:
	case s.Prefix == "":
		return invalid("a quota needs a scope: set --prefix")
	case len(s.Prefix) > maxPrefix || catalog.CheckVolumeName(s.Prefix) != nil:
		return invalid("invalid prefix %.80q: use the first 1 to %d characters of a volume name", s.Prefix, maxPrefix)
	case s.QuotaBytes < 0:
		return invalid("invalid quota of %d bytes: use a positive size, or 0 for none", s.QuotaBytes)
	case r.Role == api.RoleAdmin:
		return invalid("an admin cannot have a scope: use the role operator or viewer")
	}
	if r.ValidSeconds != nil {
		t.Expires = t.Created.Add(duration(*r.ValidSeconds))
	}
	t.Prefix, t.QuotaBytes, t.Hash = r.Scope.Prefix, r.Scope.QuotaBytes, restrictedHash+t.Hash
	return nil
}

func describeToken(t catalog.Token) api.AccessToken {
	out := api.AccessToken{Name: t.Name, Role: api.Role(t.Role), Created: t.Created, Scope: api.Scope{Prefix: t.Prefix, QuotaBytes: t.QuotaBytes}}
	if !t.Expires.IsZero() {
		out.Expires = &t.Expires
	}
	return out
}

var _ api.ScopeRouter = router{}

func (r router) Resolve(name string) (api.Volume, bool) {
	state := r.a.opt.Catalog.State()
	entry, err := find(&state, name)
	if err != nil {
		return api.Volume{}, false
	}
	v := api.Volume{UUID: entry.ID.String(), Name: entry.Name, SizeBytes: entry.SizeBytes}
	if entry.Trashed() {
		v.Trash = &api.Trash{Name: entry.Trash.Name}
	}
	return v, true
}

func (r router) TargetScope(target string) string {
	state := r.a.opt.Catalog.State()
	if t := state.Target(target); t != nil {
		return t.Scope
	}
	return ""
}

// WithinQuota commits a claim first, because a clone or a resize reaches the catalogue only after
// its owner has done the work.
func (r router) WithinQuota(ctx context.Context, scope api.Scope, name string, size int64, grow func(context.Context) error) error {
	if scope.QuotaBytes == 0 {
		return grow(ctx)
	}
	for _, err := range []error{catalog.CheckVolumeName(name), checkSize(size, 1)} {
		if err != nil {
			return invalid("%w", err)
		}
	}
	claim := catalog.QuotaClaim{ID: uuid.New(), Volume: name, Bytes: size, Expires: time.Now().Add(claimLifetime).UTC()}
	if _, err := r.a.opt.Catalog.Update(func(s *catalog.State) error { return addClaim(s, scope, claim, time.Now()) }); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, claimLifetime)
	defer cancel()
	err := grow(ctx)
	if !slices.Contains([]api.Code{api.CodeInvalid, api.CodeNotFound, api.CodeConflict}, api.CodeOf(err)) && err != nil {
		return err // the owner may still complete it, so the claim stays
	}
	if _, failed := r.a.opt.Catalog.Update(func(s *catalog.State) error {
		s.QuotaClaims = slices.DeleteFunc(s.QuotaClaims, func(c catalog.QuotaClaim) bool {
			return c.ID == claim.ID || err == nil && c.Volume == name && c.Bytes <= size // earlier attempts too
		})
		return nil
	}); failed != nil {
		r.a.opt.Logger.Warn("cannot release a quota claim; it expires", "volume", name, "err", failed)
	}
	return err
}

func addClaim(s *catalog.State, scope api.Scope, claim catalog.QuotaClaim, now time.Time) error {
	s.QuotaClaims = slices.DeleteFunc(s.QuotaClaims, func(c catalog.QuotaClaim) bool { return !now.Before(c.Expires) })
	sizes := s.Provisioned(scope.Prefix, now)
	if more, free := claim.Bytes-sizes[claim.Volume], max(0, scope.QuotaBytes-sum(sizes)); more > free {
		return conflict("volume %s needs %s, and %s of the quota of %s are left: delete a volume, or use a token with a larger quota",
			claim.Volume, units.Size(more), units.Size(free), units.Size(scope.QuotaBytes)).Because(api.ReasonQuotaExceeded)
	}
	pending := 0
	for _, c := range s.QuotaClaims {
		if scope.Includes(c.Volume) {
			pending++
		}
	}
	if pending >= maxClaims {
		return conflict("%d requests in this scope are in flight or were interrupted: retry later", pending).Because(api.ReasonInProgress)
	}
	s.QuotaClaims = append(s.QuotaClaims, claim)
	return nil
}

func sum(sizes map[string]int64) (total int64) {
	for _, size := range sizes {
		total += size
	}
	return total
}

// scopeCapacity is the Capacity that a scoped token sees.
func (a *Service) scopeCapacity(scope api.Scope) api.Capacity {
	state := a.opt.Catalog.State()
	sizes := state.Provisioned(scope.Prefix, time.Now())
	c := api.Capacity{
		Volumes: len(sizes), MaxVolumes: catalog.MaxVolumes, MinVolumeBytes: catalog.MinVolumeBytes, MaxVolumeBytes: catalog.MaxVolumeBytes,
		ProvisionedBytes: sum(sizes), QuotaBytes: scope.QuotaBytes,
	}
	if scope.QuotaBytes > 0 {
		c.AvailableBytes = new(max(0, scope.QuotaBytes-c.ProvisionedBytes))
	}
	return c
}

// checkTargetScope keeps other volumes off a scope's target, whose CHAP secret its tokens can read.
func checkTargetScope(s *catalog.State, t *catalog.Target, lun catalog.LUN) error {
	if v := s.VolumeByID(lun.Volume); t.Scope != "" && (lun.IsDrill() || !(api.Scope{Prefix: t.Scope}).Includes(v.GivenName())) {
		return conflict("target %s only takes volumes that begin with %q: use another target", t.Name, t.Scope)
	}
	return nil
}
