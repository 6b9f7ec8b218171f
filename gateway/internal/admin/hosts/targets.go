// Package hosts gives hosts access to volumes: targets, LUNs, ACLs and attachments.
package hosts

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/iser/iscsi"
)

// Options of a Service.
type Options struct {
	*base.Node
	Frontend        *frontend.Frontend
	Paths           func(context.Context) []api.Path
	OwnPortals      func(transport string) []meta.Portal
	ClusterSessions func(ctx context.Context) (api.Gathered[api.Session], error)
	Snapshots       interface {
		ResolveLUN(ctx context.Context, from, name, snapshot string) (catalog.LUN, error)
		ConfirmSnapshot(ctx context.Context, lun catalog.LUN) error
		MapSnapshot(ctx context.Context, target, name, snapshot string, r api.MapLUN) (api.LUN, error)
	}
}

// Service holds the verbs.
type Service struct{ opt Options }

// Init must precede all other calls.
func (a *Service) Init(o Options) { a.opt = o }

// describeTarget is the API's view of a target.
func (a *Service) describeTarget(s *catalog.State, t *catalog.Target, sessions int) api.Target {
	return rules.DescribeTarget(s, t, a.opt.Frontend.Open(t.Name), sessions)
}

// Targets implements api.Service.
func (a *Service) Targets(context.Context) ([]api.Target, error) {
	state := a.opt.Catalog.State()
	sessions := a.opt.Frontend.SessionCounts()
	out := []api.Target{}
	for i := range state.Targets {
		out = append(out, a.describeTarget(&state, &state.Targets[i], sessions[state.Targets[i].Name]))
	}
	slices.SortFunc(out, func(a, b api.Target) int { return strings.Compare(a.Name, b.Name) })
	return out, nil
}

// CreateTarget implements api.Service.
func (a *Service) CreateTarget(ctx context.Context, r api.CreateTarget) (api.Target, error) {
	name, err := catalog.CheckName(r.Name)
	if err != nil {
		return api.Target{}, rules.Invalid("%w", err)
	}
	state, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		if api.IsIdempotent(ctx) && s.Target(name) != nil {
			return nil
		}
		return rules.AddTarget(s, name)
	})
	if err != nil {
		return api.Target{}, err
	}
	return a.describeTarget(&state, state.Target(name), a.opt.Frontend.SessionsOf(name)), nil
}

// changeTarget commits a change to an existing target.
func (a *Service) changeTarget(name string, change func(*catalog.State, *catalog.Target) error) error {
	return a.update(func(s *catalog.State) error {
		t, err := rules.FindTarget(s, name)
		if err != nil {
			return err
		}
		return change(s, t)
	})
}

// DeleteTarget implements api.Service.
func (a *Service) DeleteTarget(ctx context.Context, target string) error {
	sessions := a.sessionCounts(ctx)
	return a.changeTarget(target, func(s *catalog.State, t *catalog.Target) error {
		if used := sessions[t.Name]; used > 0 {
			return rules.Conflict("target %s has %s: log the initiators out first, see \"isergate session list\"", t.Name, units.Count(used, "session")).Because(api.ReasonTargetInUse)
		}
		name := t.Name
		s.Targets = slices.DeleteFunc(s.Targets, func(t catalog.Target) bool { return t.Name == name })
		return nil
	})
}

// sessionCounts counts each target's sessions on all nodes that answer.
func (a *Service) sessionCounts(ctx context.Context) map[string]int {
	sessions, _ := a.opt.ClusterSessions(ctx)
	counts := map[string]int{}
	for _, s := range sessions.Items {
		counts[s.Target]++
	}
	return counts
}

// MapLUN implements api.Service.
func (a *Service) MapLUN(ctx context.Context, target string, r api.MapLUN) (api.LUN, error) {
	if name, snapshot, found := strings.Cut(r.Volume, "@"); found || r.From != "" {
		return a.opt.Snapshots.MapSnapshot(ctx, target, name, snapshot, r)
	}
	var lun catalog.LUN
	state, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		entry, err := rules.Find(s, r.Volume)
		if err != nil {
			return err
		}
		if has := rules.ExistingLUN(s, target, entry.ID, r.LUN); has != nil && has.ReadOnly == r.ReadOnly && api.IsIdempotent(ctx) {
			lun = *has
			return nil
		}
		lun, err = rules.MapLUN(s, target, catalog.LUN{Volume: entry.ID, ReadOnly: r.ReadOnly}, r.LUN)
		return err
	})
	if err != nil {
		return api.LUN{}, err
	}
	return rules.DescribeLUN(&state, lun), nil
}

// UnmapLUN implements api.Service.
func (a *Service) UnmapLUN(ctx context.Context, target string, number uint16) error {
	return a.UnmapVolume(ctx, target, number, "")
}

// UnmapVolume implements api.Unmapper.
func (a *Service) UnmapVolume(ctx context.Context, target string, number uint16, volume string) error {
	if err := a.checkUnmap(ctx, target, number); err != nil {
		return err
	}
	err := a.changeTarget(target, func(s *catalog.State, t *catalog.Target) error {
		if t.LUN(number) == nil {
			return rules.NotFound("target %s has no LUN %d: see \"isergate target list\"", t.Name, number).Because(api.ReasonLUNNotFound)
		}
		if volume != "" && !presents(rules.DescribeLUN(s, *t.LUN(number)), volume) {
			return rules.NotFound("LUN %d of target %s does not map volume %q", number, t.Name, volume).Because(api.ReasonLUNNotFound)
		}
		t.LUNs = slices.DeleteFunc(t.LUNs, func(l catalog.LUN) bool { return l.Number == number })
		return nil
	})
	if err != nil {
		return err
	}
	if names, _ := a.Initiators(ctx, target); len(names) > 0 {
		a.opt.Events.Emit("warning", "lun_unmapped_in_use", uuid.Nil, fmt.Sprintf("LUN %d of %s was unmapped while initiators were logged in: %s", number, target, strings.Join(names, ", ")))
	}
	return nil
}

// presents reports whether a LUN maps VOLUME or VOLUME@SNAPSHOT, each by name or UUID.
func presents(l api.LUN, disk string) bool {
	is := func(given, name, id string) bool {
		parsed, err := uuid.Parse(given)
		return given == name || err == nil && parsed.String() == id
	}
	name, snapshot, _ := strings.Cut(disk, "@")
	return is(name, l.Volume, l.UUID) && is(snapshot, l.Snapshot, l.SnapshotUUID)
}

// Initiators implements api.InitiatorService.
func (a *Service) Initiators(ctx context.Context, target string) ([]string, error) {
	state := a.opt.Catalog.State()
	t, err := rules.FindTarget(&state, target)
	if err != nil {
		return nil, err
	}
	sessions, _ := a.opt.ClusterSessions(ctx) // an unreachable node is left out
	names := []string{}
	for _, s := range sessions.Items {
		if s.Target == t.Name {
			names = append(names, s.Initiator)
		}
	}
	slices.Sort(names)
	return slices.Compact(names), nil
}

// AddACL implements api.Service.
func (a *Service) AddACL(ctx context.Context, target string, r api.AddACL) (api.ACL, error) {
	initiator, err := catalog.CheckInitiatorName(r.Initiator)
	if err != nil {
		return api.ACL{}, rules.Invalid("%w", err)
	}
	acl := catalog.ACL{Initiator: initiator}
	if r.CHAPUser != "" || len(r.CHAPSecret) > 0 || r.MutualUser != "" || len(r.MutualSecret) > 0 {
		acl.CHAP = &catalog.CHAP{User: r.CHAPUser, Secret: r.CHAPSecret, MutualUser: r.MutualUser, MutualSecret: r.MutualSecret}
		if err := acl.CHAP.Check(); err != nil {
			return api.ACL{}, rules.Invalid("%w", err)
		}
	}
	added, revised := rules.DescribeACL(acl), false
	err = a.changeTarget(target, func(s *catalog.State, t *catalog.Target) error {
		if old := t.ACL(initiator); old != nil {
			if api.IsIdempotent(ctx) && old.CHAP.Equal(acl.CHAP) {
				added = rules.DescribeACL(*old)
				return nil
			}
			was := rules.DescribeACL(*old)
			if revised = rules.Require(s, rules.ACLRevisions) == nil; revised {
				acl.Revision = old.Revision + 1
			}
			*old, added.Replaced = acl, &was
			return nil
		}
		if len(t.ACLs) >= catalog.MaxACLsPerTarget {
			return rules.Conflict("target %s has reached the limit of %d ACL entries", t.Name, catalog.MaxACLsPerTarget).Because(api.ReasonLimitReached)
		}
		t.ACLs = append(t.ACLs, acl)
		return nil
	})
	if err != nil {
		return api.ACL{}, err
	}
	err = a.opt.Frontend.AwaitRevoked()
	if err == nil && added.Replaced != nil && !revised { // without a revision, no node notices an equal entry
		err = a.opt.Frontend.Server.DropInitiator(ctx, initiator, iscsi.NormalizeName(target))
	}
	if err != nil {
		return api.ACL{}, fmt.Errorf("the entry is applied, but existing sessions have not closed: %w", err)
	}
	return added, nil
}

// RemoveACL implements api.Service.
func (a *Service) RemoveACL(_ context.Context, target, initiator string) error {
	initiator = iscsi.NormalizeName(initiator)
	err := a.changeTarget(target, func(_ *catalog.State, t *catalog.Target) error {
		if t.ACL(initiator) == nil {
			return rules.NotFound("target %s has no ACL entry for %s", t.Name, initiator).Because(api.ReasonACLNotFound)
		}
		t.ACLs = slices.DeleteFunc(t.ACLs, func(a catalog.ACL) bool { return a.Initiator == initiator })
		return nil
	})
	if err != nil {
		return err
	}
	if err := a.opt.Frontend.AwaitRevoked(); err != nil {
		return fmt.Errorf("the entry is removed, but existing sessions have not closed: %w", err)
	}
	return nil
}

// Target implements api.LookupService.
func (a *Service) Target(_ context.Context, name string) (api.Target, error) {
	state := a.opt.Catalog.State()
	t, err := rules.FindTarget(&state, name)
	if err != nil {
		return api.Target{}, err
	}
	return a.describeTarget(&state, t, a.opt.Frontend.SessionsOf(t.Name)), nil
}

// checkUnmap refuses to take a protected volume from hosts that are logged in to its target.
func (a *Service) checkUnmap(ctx context.Context, target string, number uint16) error {
	state := a.opt.Catalog.State()
	t, err := rules.FindTarget(&state, target)
	if err != nil || t.LUN(number) == nil || t.LUN(number).IsSnapshot() {
		return nil // the unmap reports what is missing
	}
	if v := state.VolumeByID(t.LUN(number).Volume); v != nil && v.Protected {
		if names, _ := a.Initiators(ctx, target); len(names) > 0 {
			return rules.Conflict(`cannot unmap volume %s, which is protected and may be in use by %s: log the initiators out, or run "isergate volume set %[1]s --protect=false"`,
				v.Name, strings.Join(names, ", ")).Because(api.ReasonVolumeProtected)
		}
	}
	return nil
}
