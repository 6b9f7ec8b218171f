package admin

import (
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
)

const (
	// maxPrefix is short enough for a deleted volume's name to keep the prefix.
	maxPrefix        = 32
	maxTokenValidity = 3650 * 24 * time.Hour
	// restrictedHash marks the hash of a token with a scope or an expiry. No secret matches it in a
	// version that would ignore the two.
	restrictedHash = "restricted:"
)

// restrict gives a new token the scope and the expiry of its request.
func restrict(t *catalog.Token, r api.CreateAccessToken) error {
	switch s := r.Scope; {
	case r.Role == api.RoleSnapshotter && s.Prefix == "":
		return rules.Invalid("a snapshotter needs a scope: set --prefix")
	case s == api.Scope{} && r.ValidSeconds == nil:
		return nil
	case r.ValidSeconds != nil && !(*r.ValidSeconds >= 1 && *r.ValidSeconds <= maxTokenValidity.Seconds()):
		return rules.Invalid("invalid lifetime of %g seconds: use 1s to 3650d", *r.ValidSeconds)
	case s == api.Scope{}:
	case s.Prefix == "" && s.AllowPinning:
		return rules.Invalid("--allow-pinning needs a scope: set --prefix")
	case s.Prefix == "":
		return rules.Invalid("a quota needs a scope: set --prefix")
	case len(s.Prefix) > maxPrefix || catalog.CheckVolumeName(s.Prefix) != nil:
		return rules.Invalid("invalid prefix %.80q: use the first 1 to %d characters of a volume name", s.Prefix, maxPrefix)
	case s.QuotaBytes < 0:
		return rules.Invalid("invalid quota of %d bytes: use a positive size, or 0 for none", s.QuotaBytes)
	case s.MaxVolumes < 0 || s.MaxVolumes > catalog.MaxVolumes:
		return rules.Invalid("invalid limit of %d volumes: use 1 to %d", s.MaxVolumes, catalog.MaxVolumes)
	case s.MaxHosts < 0 || s.MaxHosts > catalog.TargetLimit:
		return rules.Invalid("invalid limit of %d hosts: use 1 to %d", s.MaxHosts, catalog.TargetLimit)
	case r.Role == api.RoleAdmin:
		return rules.Invalid("an admin cannot have a scope: use the role operator or viewer")
	}
	if r.ValidSeconds != nil {
		t.Expires = t.Created.Add(settings.Duration(*r.ValidSeconds))
	}
	t.Prefix, t.QuotaBytes, t.Hash = r.Scope.Prefix, r.Scope.QuotaBytes, restrictedHash+t.Hash
	t.AllowPinning, t.MaxVolumes, t.MaxHosts = r.Scope.AllowPinning, r.Scope.MaxVolumes, r.Scope.MaxHosts
	return nil
}

func describeToken(t catalog.Token) api.AccessToken {
	out := api.AccessToken{
		Name: t.Name, Role: api.Role(t.Role), Created: t.Created, CreatedBy: t.CreatedBy, OutlivesCreator: t.OutlivesCreator,
		Scope: api.Scope{Prefix: t.Prefix, QuotaBytes: t.QuotaBytes, AllowPinning: t.AllowPinning, MaxVolumes: t.MaxVolumes, MaxHosts: t.MaxHosts},
	}
	if !t.LastUsed.IsZero() {
		out.LastUsed = &t.LastUsed
	}
	if !t.Expires.IsZero() {
		out.Expires = &t.Expires
	}
	return out
}

var _ api.ScopeRouter = router{}

func (r router) Resolve(name string) (api.Volume, bool) {
	state := r.a.opt.Catalog.State()
	entry, err := rules.Find(&state, name)
	if err != nil {
		return api.Volume{}, false
	}
	v := api.Volume{UUID: entry.ID.String(), Name: entry.Name}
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
