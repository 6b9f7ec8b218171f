package volumes

import (
	"context"
	"fmt"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
)

// ProtectVolume implements api.Protector.
func (a *Service) ProtectVolume(ctx context.Context, name string) (api.Volume, error) {
	return a.setProtection(ctx, name, true)
}

// UnprotectVolume implements api.Protector.
func (a *Service) UnprotectVolume(ctx context.Context, name string) (api.Volume, error) {
	return a.setProtection(ctx, name, false)
}

// setProtection changes the catalogue entry that deletions and rollbacks also mark, so of two
// concurrent requests the later one sees the earlier.
func (a *Service) setProtection(ctx context.Context, name string, protected bool) (api.Volume, error) {
	var before catalog.Volume
	if _, err := a.opt.Volumes.Update(func(s *catalog.State) error {
		entry, err := rules.Find(s, name)
		if err != nil {
			return err
		}
		before = *entry
		if protected {
			return rules.SetProtected(s, entry)
		}
		entry.Protected = false
		return nil
	}); err != nil {
		return api.Volume{}, err
	}
	if protected && !before.Protected {
		a.opt.Events.Emit("info", "volume_protected", before.ID, fmt.Sprintf("volume %s is protected against deletion and rollback", before.Name))
	} else if !protected && before.Protected {
		a.opt.Events.Emit("info", "volume_unprotected", before.ID, fmt.Sprintf("volume %s is no longer protected", before.Name))
	}
	return a.opt.DescribeAtOwner(ctx, before.ID)
}

// checkHistoryProtection refuses to shorten the history of a protected volume.
func (a *Service) checkHistoryProtection(v *volume.Volume, keep time.Duration) error {
	if engine := v.Engine(); engine == nil || keep >= engine.History().Keep {
		return nil
	}
	if err := a.opt.Volumes.Refresh(); err != nil { // another node may have just protected it
		return err
	}
	state := a.opt.Catalog.State()
	if least, schedule := state.ScheduledHistory(v.ID); keep < least {
		return rules.Conflict("cannot shorten the history of volume %s: schedule %s keeps %s: change the schedule, or take the volume out of its selection",
			v.Name(), schedule, units.FormatDuration(least))
	}
	return rules.Allow(state.VolumeByID(v.ID), rules.ShortenHistory)
}

// keepSettings applies volume.KeepGuard to a change of a protected volume's policy or limits.
func (a *Service) keepSettings(ctx context.Context, v *volume.Volume, p settings.Patch) error {
	refusal := volume.KeepGuard(ctx, "change the durability or the limits of the protected volume %s", v.Name())
	if refusal == nil {
		return nil
	}
	if err := a.opt.Volumes.Refresh(); err != nil { // another node may have just protected it
		return err
	}
	was := v.Entry()
	draft := *was
	if err := p.Apply(a.SettingsSite(), &draft); err != nil || !was.Protected || draft.Policy == was.Policy && draft.Limits == was.Limits {
		return err
	}
	return refusal
}
