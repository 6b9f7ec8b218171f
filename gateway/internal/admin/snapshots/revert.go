package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// RevertVolume implements api.Reverter.
func (a *Service) RevertVolume(ctx context.Context, name string, r api.RevertVolume) (api.Reverted, error) {
	if (r.At == nil) == (r.Snapshot == "") {
		return api.Reverted{}, rules.Invalid("give either a time or a snapshot")
	}
	if err := cmp.Or(a.opt.Volumes.Refresh(), a.opt.Volumes.Require(rules.Revert)); err != nil {
		return api.Reverted{}, err
	}
	return base.WithVolume(a.opt.Node, name, func(v *volume.Volume, _ *cache.Volume) (_ api.Reverted, err error) {
		if r.Snapshot != "" { // so that nobody takes a disk down for a mistyped name
			if _, err := v.Snapshot(r.Snapshot); err != nil {
				return api.Reverted{}, err
			}
		}
		// The revert checks again. This check spares a running host the pause.
		if err := cmp.Or(rules.Allow(v.Entry(), rules.RevertContent), a.checkIdle(ctx, v, r.IgnoreOffline)); err != nil {
			return api.Reverted{}, err
		}
		ctx, finish := a.opt.Fleet.Operations.StartReading(ctx, "rollback", v.Entry())
		defer func() { finish(err) }()
		return a.revert(ctx, v, r)
	})
}

func (a *Service) revert(ctx context.Context, v *volume.Volume, r api.RevertVolume) (out api.Reverted, _ error) {
	shutOut := func(ctx context.Context) error { return a.shutOutHosts(ctx, v, r.IgnoreOffline) }
	var done volume.Reverted
	if r.At != nil {
		past, err := a.findPast(ctx, v, "", *r.At)
		if err == nil {
			done, err = v.RevertToPast(ctx, past, shutOut)
		}
		if err != nil {
			return out, err
		}
		out.AsOf = past.Time.UTC()
	} else {
		s, err := v.Snapshot(r.Snapshot)
		if err == nil {
			err = cmp.Or(checkIntact(v, s), a.requireBucket(ctx, v))
		}
		if err == nil {
			done, err = v.Revert(ctx, s, shutOut)
		}
		if err != nil {
			return out, err
		}
		out.AsOf = s.Time.UTC()
	}
	out.Volume, out.Undo, out.Unchanged = a.opt.Describe(v), done.Undo, done.Unchanged
	return out, nil
}

// shutOutHosts checks that no host is logged in, and makes all nodes refuse the devices that hosts
// may still have. It precedes the change of the content, so no crash can leave that unprotected.
func (a *Service) shutOutHosts(ctx context.Context, v *volume.Volume, ignoreOffline bool) error {
	err := a.checkIdle(ctx, v, ignoreOffline)
	if err != nil {
		return err
	}
	_, err = a.opt.Volumes.Update(func(s *catalog.State) error {
		entry := s.VolumeByID(v.ID)
		if entry == nil || !entry.Reverting { // another owner has cleared the mark, and may serve hosts
			return api.Errorf(api.CodeUnavailable, "the revert of volume %s was interrupted: repeat it", v.Name())
		}
		for _, m := range s.MappedAt(v.ID) {
			s.RenewLUN(catalog.LUNAddress{Target: m.Target, Number: m.LUN})
		}
		for _, at := range s.FormerLUNs(v.ID) {
			s.RenewLUN(at)
		}
		return nil
	})
	if err != nil {
		return err
	}
	a.opt.Fleet.Propagate(ctx)
	return nil
}

// checkIdle refuses a volume while a host is logged in to one of its targets, on any node. A mounted
// file system may send no command for hours, so a session is the only sign of it.
func (a *Service) checkIdle(ctx context.Context, v *volume.Volume, ignoreOffline bool) error {
	state := a.opt.Catalog.State()
	mappings := state.MappedAt(v.ID)
	if len(mappings) == 0 {
		return nil
	}
	own, err := a.opt.Fleet.Local.Sessions(ctx)
	if err != nil {
		return err
	}
	var unknown error
	for _, x := range fleet.EachNode(ctx, a.opt.Fleet, own, fleet.Node.Sessions) {
		for _, s := range x.Value {
			if i := slices.IndexFunc(mappings, func(m catalog.Mapping) bool { return m.Target == s.Target }); i >= 0 {
				return errInUse(&state, v.Name(), mappings[i].LUN, s)
			}
		}
		switch node := cmp.Or(x.Node.Name, x.Node.ID); {
		case x.Err == nil, x.Node.Witness:
		case x.Node.Alive:
			unknown = api.Errorf(api.CodeUnavailable, "cannot tell whether a host uses volume %s through node %s: %v: retry", v.Name(), node, x.Err)
		case !ignoreOffline:
			unknown = rules.Conflict("cannot tell whether a host uses volume %s, because node %s is offline: check that no host has the disk mounted, and repeat with --ignore-offline",
				v.Name(), node).Because(api.ReasonNodeOffline)
		}
	}
	return unknown
}

func errInUse(s *catalog.State, volume string, lun uint16, session api.Session) error {
	host, t := rules.ShowHost(s, session.Initiator), s.Target(session.Target)
	var advice string
	switch {
	case t.Host != "":
		advice = fmt.Sprintf(`run "isergate volume detach %s %s", which leaves the host its other disks`, volume, host)
	case len(t.LUNs) > 1:
		advice = fmt.Sprintf(`run "isergate lun unmap %s %d", which leaves the host its other disks`, t.Name, lun)
	default:
		advice = fmt.Sprintf(`log the host out, on Linux with "iscsiadm -m node -T %s --logout"`, t.Name)
	}
	return rules.Conflict("volume %s is in use by host %s: unmount it there, and %s", volume, host, advice).Because(api.ReasonVolumeInUse)
}
