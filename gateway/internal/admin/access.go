package admin

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"crypto/subtle"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
)

var tokenName = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._@-]{0,63}$`)

// hashToken needs no salt or stretching, because a secret has 128 random bits.
func hashToken(secret string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(secret))) }

// Authenticate returns the holder of a secret. fileToken is that of api.token_file, or empty.
func Authenticate(a *Service, secret, fileToken string) (api.Principal, bool) {
	hash := []byte(hashToken(secret))
	if fileToken != "" && subtle.ConstantTimeCompare(hash, []byte(hashToken(fileToken))) == 1 {
		return api.Principal{Name: "@token-file", Role: api.RoleAdmin}, true
	}
	if secret == "" || a.opt.Fleet.Ready() != nil { // old state may hold revoked tokens
		return api.Principal{}, false
	}
	for _, t := range a.opt.Catalog.State().Tokens {
		if subtle.ConstantTimeCompare(hash, []byte(strings.TrimPrefix(t.Hash, restrictedHash))) == 1 && (t.Expires.IsZero() || a.opt.Clock.Now().Before(t.Expires)) {
			a.uses.note(t)
			return api.Principal{Name: t.Name, Role: api.Role(t.Role), Scope: describeToken(t).Scope}, true
		}
	}
	return api.Principal{}, false
}

// Expired returns an error if a secret is that of an expired token.
func Expired(a *Service, secret string) error {
	hash, now := []byte(hashToken(secret)), a.opt.Clock.Now()
	for _, t := range a.opt.Catalog.State().Tokens {
		if subtle.ConstantTimeCompare(hash, []byte(strings.TrimPrefix(t.Hash, restrictedHash))) == 1 && !t.Expires.IsZero() && !now.Before(t.Expires) {
			return api.Errorf(api.CodeDenied, `token %s has expired: it was valid until %s, and this node's clock shows %s: replace it with "isergate token create"`,
				t.Name, t.Expires.UTC().Format(time.RFC3339), now.UTC().Format(time.RFC3339))
		}
	}
	return nil
}

// AccessTokens implements api.AccessService.
func (a *Service) AccessTokens(context.Context) ([]api.AccessToken, error) {
	if err := a.opt.Fleet.Ready(); err != nil {
		return nil, err
	}
	out := []api.AccessToken{}
	for _, t := range a.opt.Catalog.State().Tokens {
		t.LastUsed = a.uses.latest(t)
		out = append(out, describeToken(t))
	}
	slices.SortFunc(out, func(x, y api.AccessToken) int { return strings.Compare(x.Name, y.Name) })
	return out, nil
}

// CreateAccessToken implements api.AccessService.
func (a *Service) CreateAccessToken(ctx context.Context, r api.CreateAccessToken) (none api.AccessToken, _ error) {
	if !tokenName.MatchString(r.Name) {
		return none, rules.Invalid(`invalid token name %q: use 1 to 64 letters, digits and "._@-", starting with a letter or digit`, r.Name)
	}
	if !r.Role.Includes(api.RoleViewer) {
		return none, rules.Invalid("invalid role %q: use viewer, snapshotter, operator or admin", r.Role)
	}
	secret := "isergate_" + rand.Text()
	t := catalog.Token{Name: r.Name, Role: string(r.Role), Hash: hashToken(secret), Created: a.opt.Clock.Now().UTC()}
	if err := restrict(&t, r); err != nil {
		return none, err
	}
	t.CreatedBy = api.PrincipalOf(ctx).Name
	if creator := new(a.opt.Catalog.State()).Token(t.CreatedBy); creator != nil && !creator.Expires.IsZero() {
		t.OutlivesCreator = t.Expires.IsZero() || t.Expires.After(creator.Expires)
	}
	if _, err := a.opt.Catalog.Update(func(s *catalog.State) error {
		if err := rules.Require(s, rules.PinningTokens); err != nil && t.AllowPinning {
			return err
		}
		if err := rules.Require(s, rules.ScopeLimits); err != nil && t.MaxVolumes+t.MaxHosts > 0 {
			return err
		}
		if err := rules.Require(s, rules.Snapshotters); err != nil && r.Role == api.RoleSnapshotter {
			return err
		}
		switch err := rules.Require(s, rules.RestrictedTokens); {
		case err != nil && strings.HasPrefix(t.Hash, restrictedHash):
			return err
		case s.Token(t.Name) != nil:
			return rules.Conflict("token %s already exists: revoke it first, or choose another name", t.Name).Because(api.ReasonAlreadyExists)
		case len(s.Tokens) >= catalog.MaxTokens:
			return rules.Conflict("the limit of %d tokens is reached: revoke one", catalog.MaxTokens).Because(api.ReasonLimitReached)
		}
		stored := t
		if rules.Require(s, rules.TokenRecords) != nil {
			stored = t.BelowLevel6()
		}
		s.Tokens = append(s.Tokens, stored)
		return nil
	}); err != nil {
		return none, err
	}
	if t.OutlivesCreator {
		a.opt.Events.Emit("warning", "token_outlives_creator", uuid.Nil, fmt.Sprintf("token %s has created the %s token %s, which stays valid after %[1]s expires", t.CreatedBy, t.Role, t.Name))
	}
	out := describeToken(t)
	out.Secret = secret
	return out, nil
}

// RevokeAccessToken implements api.AccessService.
func (a *Service) RevokeAccessToken(_ context.Context, name string) error {
	_, err := a.opt.Catalog.Update(func(s *catalog.State) error {
		if s.Token(name) == nil {
			return rules.NotFound("there is no token %q: see \"isergate token list\"", name).Because(api.ReasonTokenNotFound)
		}
		s.Tokens = slices.DeleteFunc(s.Tokens, func(t catalog.Token) bool { return t.Name == name })
		return nil
	})
	return err
}

// Audit implements api.AccessService.
func (a *Service) Audit(context.Context) ([]api.AuditEntry, error) { return a.opt.Audit.Latest() }

// ClusterAudit implements api.AccessService.
func (a *Service) ClusterAudit(ctx context.Context) (api.Gathered[api.AuditEntry], error) {
	own, err := a.Audit(ctx)
	answers := fleet.EachNode(ctx, a.opt.Fleet, own, fleet.Node.Audit)
	return fleet.Gather(answers, func(e *api.AuditEntry) (*string, time.Time) { return &e.Node, e.Time }), err
}
