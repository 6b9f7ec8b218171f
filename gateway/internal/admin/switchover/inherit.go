package switchover

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/units"
)

// inherit adds the parts of a site that an export lacks. It precedes the LUNs, and may be repeated.
func (a *Service) inherit(ctx context.Context, site *standby.Site, mirrors []catalog.Mirror, url string) (warnings []string, _ error) {
	var removed []string
	_, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		for _, h := range site.LUNHistories {
			s.InheritLUNHistory(h)
		}
		if site.Private != nil && s.Standby.Home == "" { // a site that cancels its handover still has them
			warnings = append(inheritTokens(s, site.Private.Tokens), a.inheritMirrors(s, mirrors, url)...)
		}
		removed = removeOwnACLs(s, site)
		return nil
	})
	a.opt.Mirrors.Apply()
	if err == nil && len(removed) > 0 { // their sessions end before the LUNs appear
		a.opt.Fleet.Propagate(ctx)
		warnings = append(warnings, "removed this site's own ACL entries, which differ from the published ones: "+strings.Join(removed, ", "))
	}
	return warnings, err
}

// removeOwnACLs removes the entries of published targets that the former site does not have, so that
// a drill's host cannot reach a production disk. An entry with a secret that was not published stays.
func removeOwnACLs(s *catalog.State, site *standby.Site) (removed []string) {
	for _, x := range site.Export.Targets {
		t := s.Target(x.Name)
		if t == nil {
			continue
		}
		t.ACLs = slices.DeleteFunc(t.ACLs, func(own catalog.ACL) bool {
			i := slices.IndexFunc(x.ACLs, func(acl api.ACL) bool { return acl.Initiator == own.Initiator })
			secret := site.Secrets[standby.SecretKey(t.Name, own.Initiator)]
			keep := i >= 0 && own.CHAP.Equal(secret)
			if i >= 0 && secret == nil && x.ACLs[i].CHAPUser != "" {
				keep = own.CHAP != nil
			}
			if !keep {
				removed = append(removed, own.Initiator+" at "+t.Name)
			}
			return !keep
		})
	}
	return removed
}

// hasToken identifies tokens by their secret, because both sites may use the same names.
func hasToken(all []catalog.Token, t catalog.Token) bool {
	return slices.ContainsFunc(all, func(other catalog.Token) bool { return other.Hash == t.Hash })
}

// revokedTokens names the tokens that this site has handed over, and that the other site no longer has.
func revokedTokens(s *catalog.State, published []catalog.Token) (names []string) {
	for _, t := range s.Tokens {
		if t.HandedOver && !hasToken(published, t) {
			names = append(names, t.Name)
		}
	}
	return names
}

func dropRevokedTokens(s *catalog.State, published []catalog.Token) []string {
	names := revokedTokens(s, published)
	s.Tokens = slices.DeleteFunc(s.Tokens, func(t catalog.Token) bool { return slices.Contains(names, t.Name) })
	return names
}

// followRevocations revokes at a standby what the active site has revoked.
func (a *Service) followRevocations(url string, site *standby.Site) error {
	if site.Private == nil || len(revokedTokens(new(a.opt.Catalog.State()), site.Private.Tokens)) == 0 {
		return nil
	}
	var revoked []string
	_, err := a.opt.Catalog.Update(func(s *catalog.State) error {
		if revoked = nil; s.Standby.Role == catalog.Following && s.Standby.URL == url {
			revoked = dropRevokedTokens(s, site.Private.Tokens)
		}
		return nil
	})
	if err == nil && len(revoked) > 0 {
		a.opt.Events.Emit("info", "tokens_revoked", uuid.Nil, "revoked "+units.Names("token", revoked)+", which the active site no longer has")
	}
	return err
}

// inheritTokens adds the published tokens, and removes those that the former site has revoked.
func inheritTokens(s *catalog.State, published []catalog.Token) (warnings []string) {
	revoked := dropRevokedTokens(s, published)
	if len(revoked) > 0 {
		warnings = append(warnings, "revoked "+units.Names("token", revoked)+", which the former site no longer had")
	}
	for _, t := range published {
		if hasToken(s.Tokens, t) {
			continue
		}
		if len(s.Tokens) >= catalog.MaxTokens {
			warnings = append(warnings, fmt.Sprintf("token %s is left out: the limit of %d tokens is reached", t.Name, catalog.MaxTokens))
			continue
		}
		if name := freeName(t.Name, s.Token); name != t.Name {
			warnings = append(warnings, fmt.Sprintf("token %s is named %s here, because its name is taken", t.Name, name))
			t.Name = name
		}
		if err := rules.Require(s, rules.ScopeLimits); err != nil {
			if t.MaxVolumes+t.MaxHosts > 0 {
				warnings = append(warnings, fmt.Sprintf("token %s has no limit on volumes and hosts here: %v", t.Name, err))
			}
			t = t.BelowLevel6()
		}
		s.Tokens = append(s.Tokens, t)
	}
	return warnings
}

// markTokens notes which tokens have gone to the other site, so that a revocation there holds here.
// They are this site's own again only when it publishes.
func (a *Service) markTokens(s *catalog.State, next catalog.Role) {
	active := s.Standby.Role == catalog.Publishing || s.Standby.Role == catalog.HandingOver
	if active && next == catalog.Following {
		a.markHandedOver(s)
	} else if next == catalog.Publishing {
		for i := range s.Tokens {
			s.Tokens[i].HandedOver = false
		}
	}
}

// markHandedOver marks all tokens, unless the site was unable to publish them.
func (a *Service) markHandedOver(s *catalog.State) {
	if a.opt.Keys.Current() != "" && rules.Require(s, rules.PublishedTokens) == nil {
		for i := range s.Tokens {
			s.Tokens[i].HandedOver = true
		}
	}
}

// inheritMirrors makes the published mirrors copy the bucket at url. They replace this site's entries
// for the same buckets, which date from before its handover.
func (a *Service) inheritMirrors(s *catalog.State, published []catalog.Mirror, url string) (warnings []string) {
	for _, m := range published {
		name, before := m.Name, s.Mirrors
		s.Mirrors = slices.DeleteFunc(slices.Clone(before), func(own catalog.Mirror) bool {
			return !own.Switched && (own.URL == m.URL || slices.Equal(own.RecordKey, m.RecordKey))
		})
		m.Name, m.Source = freeName(name, s.Mirror), url
		if err := rules.Require(s, rules.MirrorRate); err != nil && m.Rate > 0 {
			m.Rate, warnings = 0, append(warnings, fmt.Sprintf("mirror %s has no rate limit here: %v", name, err))
		}
		if err := a.opt.AdmitMirror(s, &m); err != nil {
			s.Mirrors, warnings = before, append(warnings, fmt.Sprintf("mirror %s is left out: %v", name, err))
			continue
		}
		if s.Mirrors = append(s.Mirrors, m); m.Name != name {
			warnings = append(warnings, fmt.Sprintf("mirror %s is named %s here, because its name is taken", name, m.Name))
		}
	}
	return warnings
}

// freeName appends a number to a name that find knows.
func freeName[T any](name string, find func(string) *T) string {
	free := name
	for n := 2; find(free) != nil; n++ {
		free = fmt.Sprintf("%.58s-%d", name, n)
	}
	return free
}

// unmirrored returns the bucket that a promotion has left without the former site's mirrors, while it has none.
func unmirrored(s *catalog.State) string {
	url := s.Standby.URL
	if s.Standby.Role != catalog.Publishing || url == "" || len(standby.MirrorsOf(s.Mirrors, url)) > 0 ||
		!slices.ContainsFunc(s.Volumes, func(v catalog.Volume) bool { return v.Bucket == url }) {
		return ""
	}
	return url
}
