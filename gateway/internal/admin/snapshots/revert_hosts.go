package snapshots

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/attach"
	"github.com/isergate/isergate/gateway/internal/connect"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore/backoff"
)

// This file keeps a revert from the hosts that use the volume, and their old caches from its new content.

const (
	// quietFor is how long a released volume must go without a write. It is twice the interval at which ext4 commits.
	quietFor = 10 * time.Second
	// guestsReturnIn bounds the time that QEMU needs to notice a restarted node. It tries at least every 30 s.
	guestsReturnIn = 45 * time.Second
)

// awaitGuests gives the QEMU guests of a volume the time to log in again at a node that has restarted.
// Until then, a running guest looks like a stopped one.
func (a *Service) awaitGuests(ctx context.Context, v *volume.Volume) error {
	state := a.opt.Catalog.State()
	hasGuests := slices.ContainsFunc(state.MappedAt(v.ID), func(m catalog.Mapping) bool {
		h := rules.NamedHost(&state, state.Target(m.Target).Host)
		return h != nil && connect.GuestsLogIn(cmp.Or(h.Kind, h.ConnectedAs))
	})
	if !hasGuests {
		return nil
	}
	own, err := a.opt.Fleet.Local.Status(ctx)
	if err != nil {
		return err
	}
	var wait time.Duration
	for _, x := range fleet.EachNode(ctx, a.opt.Fleet, own, fleet.Node.Status) { // checkIdle reports those that do not answer
		if !x.Node.Witness && x.Value.Started.After(v.Entry().Created) {
			wait = max(wait, guestsReturnIn-max(0, time.Since(x.Value.Started)))
		}
	}
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(wait):
		return nil
	}
}

// shutOutHosts checks that no host uses the volume, and makes all nodes refuse the devices that hosts
// may still have. It precedes the change of the content, so no crash can leave that unprotected.
func (a *Service) shutOutHosts(ctx context.Context, v *volume.Volume, r api.RevertVolume) error {
	loggedIn, err := a.checkIdle(ctx, v, r)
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
	if loggedIn {
		return a.fenceEverywhere(ctx, v, r.IgnoreOffline)
	}
	a.opt.Fleet.Propagate(ctx)
	return nil
}

// fenceEverywhere makes each node apply the new generations, and end the volume's commands. The node at
// which a command arrives checks its generation, so one that lags would pass on the writes of old devices.
func (a *Service) fenceEverywhere(ctx context.Context, v *volume.Volume, ignoreOffline bool) error {
	fence := func(n fleet.Node, ctx context.Context) (struct{}, error) {
		return struct{}{}, n.FenceVolume(ctx, v.ID.String())
	}
	if err := a.opt.Fleet.Local.FenceVolume(ctx, v.ID.String()); err != nil {
		return err
	}
	for _, x := range fleet.EachNode(ctx, a.opt.Fleet, struct{}{}, fence) {
		if err := unknownAt(x, v.Name(), ignoreOffline); err != nil {
			return err
		}
	}
	return nil
}

// checkQuiet waits until the volume's last record is quietFor old, and refuses it if a host writes first.
// It does not watch the LSN, which snapshots, history and collection advance too.
func checkQuiet(ctx context.Context, v *volume.Volume, engine *cache.Volume) error {
	changes, before := v.HostChanges(), engine.Status()
	for end := time.Now().Add(min(quietFor, quietFor-time.Since(before.Watermarks.Acked.Time))); time.Now().Before(end); {
		if err := backoff.Sleep(ctx, quietFor/100); err != nil {
			return err
		}
		if v.HostChanges() != changes {
			return rules.Conflict("volume %s is still being written: shut its guest down, unmount it, or detach it from its hosts until after the revert", v.Name()).Because(api.ReasonVolumeInUse)
		}
		if engine.Status().Epoch != before.Epoch { // another owner may have taken writes
			return cache.ErrStandby
		}
	}
	return nil
}

// checkIdle refuses a volume while a host is logged in to one of its targets, on any node. A mounted
// file system may send no command for hours, so a session is the only sign of it. QEMU logs in for each
// disk, so other guests do not count. loggedIn means that only r.Released has excused a session.
func (a *Service) checkIdle(ctx context.Context, v *volume.Volume, r api.RevertVolume) (loggedIn bool, _ error) {
	state := a.opt.Catalog.State()
	mappings := state.MappedAt(v.ID)
	if len(mappings) == 0 {
		return false, nil
	}
	own, err := a.opt.Fleet.Local.Sessions(ctx)
	if err != nil {
		return false, err
	}
	var unknown error
	for _, x := range fleet.EachNode(ctx, a.opt.Fleet, own, fleet.Node.Sessions) {
		for _, s := range x.Value {
			i := slices.IndexFunc(mappings, func(m catalog.Mapping) bool { return m.Target == s.Target })
			if i < 0 {
				continue
			}
			at := catalog.LUNAddress{Target: s.Target, Number: mappings[i].LUN}
			switch {
			case attach.GuestMayUse([]api.Session{s}, at):
				return false, errInUse(&state, v.Name(), at.Number, s, "shut its guest down")
			case attach.IsGuest(&s):
			case r.Released && rules.IsReleasable(&state, state.Target(s.Target)):
				loggedIn = true
			default:
				return false, errInUse(&state, v.Name(), at.Number, s, "stop what uses it there")
			}
		}
		unknown = cmp.Or(unknownAt(x, v.Name(), r.IgnoreOffline), unknown)
	}
	return loggedIn, unknown
}

// unknownAt returns an error if a node has not answered, and hosts may use the volume through it.
func unknownAt[T any](x fleet.Answer[T], volume string, ignoreOffline bool) error {
	switch node := cmp.Or(x.Node.Name, x.Node.ID); {
	case x.Err == nil, x.Node.Witness:
	case x.Node.Alive:
		return api.Errorf(api.CodeUnavailable, "cannot tell whether a host uses volume %s through node %s: %v: retry", volume, node, x.Err)
	case !ignoreOffline:
		return rules.Conflict("cannot tell whether a host uses volume %s, because node %s is offline: check that no host has the disk mounted and that its guest is off, and repeat with --ignore-offline",
			volume, node).Because(api.ReasonNodeOffline)
	}
	return nil
}

func errInUse(s *catalog.State, volume string, lun uint16, session api.Session, stop string) error {
	host, t := rules.ShowHost(s, session.Initiator), s.Target(session.Target)
	var advice string
	switch {
	case len(session.GuestLUNs) > 0:
		advice = "repeat the command"
	case rules.IsReleasable(s, t) && rules.Require(s, rules.ReleasedReverts) == nil && !attach.IsGuest(&session):
		advice = "repeat the command with --released, which leaves the host its other disks"
	case t.Host != "":
		advice = fmt.Sprintf(`run "isergate volume detach %s %s", which leaves the host its other disks`, volume, host)
	case len(t.LUNs) > 1:
		advice = fmt.Sprintf(`run "isergate lun unmap %s %d", which leaves the host its other disks`, t.Name, lun)
	default:
		advice = fmt.Sprintf(`log the host out, on Linux with "iscsiadm -m node -T %s --logout"`, t.Name)
	}
	return rules.Conflict("volume %s is in use by host %s: %s, and %s", volume, host, stop, advice).Because(api.ReasonVolumeInUse)
}
