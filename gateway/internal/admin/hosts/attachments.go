package hosts

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/base64"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	ports "github.com/isergate/isergate/gateway/internal/attach"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
)

// errUnchanged ends a change of the catalogue that has nothing to commit.
var errUnchanged = errors.New("unchanged")

// update is Volumes.Update for a change that may return errUnchanged.
func (a *Service) update(change func(*catalog.State) error) error {
	if _, err := a.opt.Volumes.Update(change); !errors.Is(err, errUnchanged) {
		return err
	}
	return nil
}

// AttachVolume implements api.AttachService.
func (a *Service) AttachVolume(ctx context.Context, disk, host string, r api.AttachVolume) (out api.Attachment, err error) {
	place := placement{number: r.LUN, former: catalog.CheckHostName(host) == nil}
	if host, err = a.findInitiator(ctx, host); err != nil {
		return out, err
	}
	want, err := a.lunToAttach(ctx, disk, r)
	if err != nil {
		return out, err
	}
	transport, err := a.transportToState(ctx, r)
	if err != nil {
		return out, err
	}
	if place.former && place.number == nil {
		all, err := a.opt.ClusterSessions(ctx)
		if err != nil {
			return out, err
		}
		place.sessions = all.Items
	}
	var added bool
	var sessions map[string]int
	if len(a.opt.Catalog.State().Targets) >= catalog.TargetLimit {
		sessions = a.sessionCounts(ctx)
	}
	change := func(s *catalog.State) (err error) {
		if err := checkHostCount(s, api.ScopeOf(ctx), host); err != nil {
			return err
		}
		var t *catalog.Target
		_, withheld := place.formerLUN(s, host, want.Unit())
		if t, added, err = attach(s, a.opt.Buckets.Main, api.ScopeOf(ctx).Prefix, host, want, place, sessions); err != nil {
			return err
		}
		missing := t.ACL(host) == nil
		if missing {
			t.ACLs = append(t.ACLs, catalog.ACL{Initiator: host, CHAP: newHostCHAP()})
		}
		out = describeAttachment(s, api.ScopeOf(ctx), t, *rules.ExistingLUN(s, t.Name, want.Unit(), nil))
		out.CHAP = credentials(t.ACL(host).CHAP)
		if added {
			out.FormerLUN = withheld
		}
		restated := rules.StateTransport(s, t, transport)
		if !added && !missing && !restated {
			return errUnchanged
		}
		return nil
	}
	if err = a.update(change); errors.Is(err, meta.ErrRefused) { // it lost a race, and now learns to what
		err = a.update(change)
	}
	if err != nil {
		return api.Attachment{}, err
	}
	if want.IsSnapshot() {
		if err := a.opt.Snapshots.ConfirmSnapshot(ctx, want); err != nil {
			if added {
				_, failed := a.removeAttachments(ctx, disk, host)
				err = errors.Join(err, failed)
			}
			return api.Attachment{}, fmt.Errorf("cannot attach snapshot %s: %w", want.Snapshot.Name, base.ExplainSnapshot(out.Volume, err))
		}
	}
	// This also makes the LUN appear on the other nodes. An earlier detach may have failed to fence.
	if err := a.fence(ctx, want.Volume); err != nil && want.Exclusive {
		return api.Attachment{}, api.Errorf(api.CodeUnavailable, "volume %s is attached, but a previous host may still write to it: %w: retry", out.Volume, err)
	}
	out.Portals = a.opt.Paths(ctx)
	return out, nil
}

// findInitiator resolves a host for a change, which must not act on a name that has moved.
func (a *Service) findInitiator(ctx context.Context, host string) (string, error) {
	if catalog.CheckHostName(host) == nil {
		if err := a.opt.Volumes.Refresh(); err != nil {
			return "", err
		}
	}
	return rules.FindInitiator(new(a.opt.Catalog.State()), api.ScopeOf(ctx), host)
}

func credentials(c *catalog.CHAP) *api.Credentials {
	if c == nil {
		return nil
	}
	return &api.Credentials{User: c.User, Secret: string(c.Secret), MutualUser: c.MutualUser, MutualSecret: string(c.MutualSecret)}
}

// newHostCHAP returns 96 random bits as 16 characters, the longest secret that Windows accepts.
func newHostCHAP() *catalog.CHAP {
	random := make([]byte, 12)
	rand.Read(random)
	return &catalog.CHAP{User: "isergate", Secret: base64.RawURLEncoding.AppendEncode(nil, random)}
}

// lunToAttach returns the LUN that a request describes, without its number.
func (a *Service) lunToAttach(ctx context.Context, disk string, r api.AttachVolume) (catalog.LUN, error) {
	if name, snapshot, found := strings.Cut(disk, "@"); found {
		if r.Exclusive {
			return catalog.LUN{}, rules.Invalid("a snapshot is read-only, and cannot be attached exclusively")
		}
		return a.opt.Snapshots.ResolveLUN(ctx, "", name, snapshot)
	}
	state := a.opt.Catalog.State()
	entry, err := rules.Find(&state, disk)
	if err != nil {
		return catalog.LUN{}, err
	}
	return catalog.LUN{Volume: entry.ID, ReadOnly: r.ReadOnly, Exclusive: r.Exclusive}, nil
}

// attach returns the host's target that has the LUN, and reports whether it had to add the LUN.
// sessions counts those of each target, or is nil if they are unknown.
func attach(s *catalog.State, site, scope, host string, want catalog.LUN, place placement, sessions map[string]int) (_ *catalog.Target, added bool, _ error) {
	if err := rules.Require(s, rules.Attachments); err != nil {
		return nil, false, err
	}
	var roomy []*catalog.Target
	for i := range s.Targets {
		t := &s.Targets[i]
		if t.Host != host {
			continue
		}
		if has := rules.ExistingLUN(s, t.Name, want.Unit(), nil); has != nil {
			return t, false, checkSameAttachment(s, t, *has, want, place.number, scope)
		}
		if t.Scope == scope && len(t.LUNs) < catalog.DisksPerHostTarget {
			roomy = append(roomy, t)
		}
	}
	if roomy == nil {
		t := s.NewHostTarget(site, scope, host)
		reclaimHostTarget(s, scope, sessions)
		if err := rules.AddTarget(s, t.Name); err != nil {
			return nil, false, err
		}
		*s.Target(t.Name) = t
		roomy = append(roomy, s.Target(t.Name))
	}
	slices.SortFunc(roomy, func(x, y *catalog.Target) int { return strings.Compare(x.Name, y.Name) })
	room, chosen := placeLUN(s, roomy, want.Unit(), place)
	if place.number != nil || place.former { // the host may still have this disk mounted at that number
		s.RenewLUN(catalog.LUNAddress{Target: room.Name, Number: uint16(chosen)})
	}
	_, err := rules.MapLUN(s, room.Name, want, &chosen)
	return room, true, err
}

// placement is what a request says about a disk's number.
type placement struct {
	number *int // the caller's choice, or nil
	// former prefers the number that the disk had at this host, which guests' definitions contain. It
	// is set for a host that is given by its name. Drivers give initiator names, and need a fresh number,
	// because they would take a leftover device with the right number and WWID for the disk.
	former bool
	// sessions are those of all nodes. A former number is not used while a guest may have it open.
	sessions []api.Session
}

// formerLUN returns the free LUN that a disk had last at a host, or else the number that is withheld
// because of a running guest. Both are nil if the request does not prefer one, or there is none.
func (p placement) formerLUN(s *catalog.State, host string, unit uuid.UUID) (usable *catalog.LUNAddress, withheld *uint16) {
	if !p.former || p.number != nil {
		return nil, nil
	}
	for _, at := range s.FormerLUNs(unit) {
		if t := s.Target(at.Target); t == nil || t.Host != host {
			continue
		}
		if ports.GuestMayUse(p.sessions, at) {
			return nil, &at.Number
		}
		return &at, nil
	}
	return nil, nil
}

// placeLUN chooses one of a host's targets and a number for a disk. Clustered hosts such as ESXi
// need equal numbers for a shared disk, but a number that the host has used for another disk may still
// have a stale device there, so only the caller can ask for that.
func placeLUN(s *catalog.State, targets []*catalog.Target, unit uuid.UUID, place placement) (*catalog.Target, int) {
	if number := place.number; number != nil {
		free := slices.IndexFunc(targets, func(t *catalog.Target) bool { return t.LUN(uint16(*number)) == nil })
		return targets[max(free, 0)], *number // MapLUN refuses a number that is invalid or taken
	}
	if at, _ := place.formerLUN(s, targets[0].Host, unit); at != nil {
		i := slices.IndexFunc(targets, func(t *catalog.Target) bool { return t.Name == at.Target })
		if i >= 0 {
			return targets[i], int(at.Number)
		}
	}
	for _, n := range s.LUNsOf(unit) {
		for _, t := range targets {
			unused := t.LUN(n) == nil && s.LUNHistory(catalog.LUNAddress{Target: t.Name, Number: n}) == nil
			if unused && s.Standby.Awaited == "" { // or it may be that of a volume which is still to come
				return t, int(n)
			}
		}
	}
	return targets[0], int(s.LeastRecentLUN(targets[0]))
}

// checkHostCount refuses to give disks to one more host than a scope's limit allows.
func checkHostCount(s *catalog.State, scope api.Scope, host string) error {
	if scope.MaxHosts == 0 {
		return nil
	}
	hosts := map[string]bool{}
	for i := range s.Targets {
		if t := &s.Targets[i]; scope.Includes(t.Scope) && len(t.LUNs) > 0 {
			hosts[t.Host] = true
		}
	}
	if hosts[host] || len(hosts) < scope.MaxHosts {
		return nil
	}
	return rules.Conflict("the token's limit of %s is reached: detach the volumes of one, or use a token with a larger --max-hosts",
		units.Count(scope.MaxHosts, "host")).Because(api.ReasonQuotaExceeded)
}

// reclaimHostTarget makes room for a target by deleting that of a host without disks. Such targets
// otherwise stay, so that a host's credentials do not change under its sessions. A target with
// sessions is the last resort, and is never taken from another scope.
func reclaimHostTarget(s *catalog.State, scope string, sessions map[string]int) {
	if len(s.Targets) < catalog.TargetLimit {
		return
	}
	idle := func(t *catalog.Target) bool { return sessions != nil && sessions[t.Name] == 0 }
	own := func(t *catalog.Target) bool { return t.Scope == scope }
	ownIdle := func(t *catalog.Target) bool { return own(t) && idle(t) }
	for _, eligible := range []func(*catalog.Target) bool{ownIdle, idle, own} {
		if i := slices.IndexFunc(s.Targets, func(t catalog.Target) bool { return t.Host != "" && len(t.LUNs) == 0 && eligible(&t) }); i >= 0 {
			s.Targets = slices.Delete(s.Targets, i, i+1)
			return
		}
	}
}

func checkSameAttachment(s *catalog.State, t *catalog.Target, has, want catalog.LUN, number *int, scope string) error {
	if err := checkAttachedWithin(t, api.Scope{Prefix: scope}); err != nil {
		return err
	}
	if has.ReadOnly != want.ReadOnly || has.Exclusive != want.Exclusive {
		return rules.Conflict("volume %s is attached to %s with exclusive=%t and read-only=%t: detach it first",
			rules.DescribeLUN(s, has).Disk(), t.Host, has.Exclusive, has.ReadOnly).Because(api.ReasonAlreadyMapped)
	}
	if number != nil && *number != int(has.Number) {
		return rules.Conflict("volume %s is attached to %s as LUN %d: detach it first",
			rules.DescribeLUN(s, has).Disk(), t.Host, has.Number).Because(api.ReasonAlreadyMapped)
	}
	return nil
}

// checkAttachedWithin keeps a scoped token from another's target, and from its CHAP secret.
func checkAttachedWithin(t *catalog.Target, scope api.Scope) error {
	if scope.Includes(t.Scope) {
		return nil
	}
	return rules.Conflict("the volume was attached outside this token's scope").Because(api.ReasonVolumeAttached)
}

func describeAttachment(s *catalog.State, scope api.Scope, t *catalog.Target, lun catalog.LUN) api.Attachment {
	d := rules.DescribeLUN(s, lun)
	out := api.Attachment{
		Volume: d.Volume, VolumeUUID: d.UUID, Snapshot: d.Snapshot, Host: t.Host, Target: t.Name, LUN: lun.Number,
		NAA: d.SnapshotNAA, SizeBytes: lun.Snapshot.SizeBytes, BlockSize: lun.Snapshot.BlockSize, Exclusive: lun.Exclusive, ReadOnly: lun.ReadOnly,
	}
	if scope.Prefix == "" {
		out.HostName = s.HostName(t.Host)
	}
	if v := s.VolumeByID(lun.Volume); v != nil && !lun.IsSnapshot() {
		out.NAA, out.SizeBytes, out.BlockSize = volume.NAA(v), v.SizeBytes, v.BlockSize
	}
	return out
}

// DetachVolume implements api.AttachService.
func (a *Service) DetachVolume(ctx context.Context, disk, host string) (api.Detached, error) {
	host, err := a.findInitiator(ctx, host)
	if err != nil {
		return api.Detached{}, err
	}
	return a.removeAttachments(ctx, disk, host)
}

// DetachAll implements api.AttachService.
func (a *Service) DetachAll(ctx context.Context, disk string) (api.Detached, error) {
	return a.removeAttachments(ctx, disk, "")
}

// removeAttachments fences even if it removes nothing, because an earlier attempt may have failed to.
func (a *Service) removeAttachments(ctx context.Context, disk, host string) (out api.Detached, err error) {
	name, snapshot, isSnapshot := strings.Cut(disk, "@")
	if isSnapshot && snapshot == "" {
		return out, rules.Invalid("a volume and a snapshot are required: use VOLUME@SNAPSHOT")
	}
	var id uuid.UUID
	shown := name // which may be a UUID
	if err := a.update(func(s *catalog.State) error {
		entry, err := rules.Find(s, name)
		if err != nil {
			return err
		}
		id, shown, out.Removed = entry.ID, entry.Name, nil
		for i := range s.Targets {
			t := &s.Targets[i]
			if t.Host == "" || host != "" && t.Host != host {
				continue
			}
			if j := slices.IndexFunc(t.LUNs, func(l catalog.LUN) bool { return l.Volume == id && presents(rules.DescribeLUN(s, l), disk) }); j >= 0 {
				if err := checkAttachedWithin(t, api.ScopeOf(ctx)); err != nil {
					return err
				}
				out.Removed = append(out.Removed, describeAttachment(s, api.ScopeOf(ctx), t, t.LUNs[j]))
				t.LUNs = slices.Delete(t.LUNs, j, j+1)
			}
		}
		if out.Removed == nil {
			return errUnchanged
		}
		return nil
	}); err != nil {
		return api.Detached{}, err
	}
	if err := a.fence(ctx, id); err != nil && !isSnapshot {
		return api.Detached{}, api.Errorf(api.CodeUnavailable, "volume %s is detached, but the host may still write to it: %w: retry", shown, err)
	}
	return out, nil
}

// Attachments implements api.AttachService.
func (a *Service) Attachments(ctx context.Context, name, host string) (_ []api.Attachment, err error) {
	state, out := a.opt.Catalog.State(), []api.Attachment{}
	var only *catalog.Volume
	if name != "" {
		if only, err = rules.FindInScope(&state, api.ScopeOf(ctx), name); err != nil {
			return nil, err
		}
	}
	if host != "" {
		if host, err = rules.FindInitiator(&state, api.ScopeOf(ctx), host); err != nil {
			return nil, err
		}
	}
	for i := range state.Targets {
		t := &state.Targets[i]
		if t.Host == "" || host != "" && t.Host != host || !api.ScopeOf(ctx).Includes(t.Scope) {
			continue
		}
		for _, lun := range t.LUNs {
			if only == nil || lun.Volume == only.ID {
				out = append(out, describeAttachment(&state, api.ScopeOf(ctx), t, lun))
			}
		}
	}
	slices.SortFunc(out, func(x, y api.Attachment) int {
		return cmp.Or(strings.Compare(x.Volume, y.Volume), strings.Compare(x.Snapshot, y.Snapshot), strings.Compare(x.Host, y.Host))
	})
	return out, nil
}
