package volume

import (
	"context"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// KeepGuard refuses an action that lifts an administrator's guard, if the caller has a scope and is
// under a deletion delay.
func KeepGuard(ctx context.Context, format string, args ...any) error {
	if api.ScopeOf(ctx) == (api.Scope{}) || api.CallerOf(ctx).DeletionDelay == 0 {
		return nil
	}
	return api.Errorf(api.CodeForbidden, "permission denied: a token with a scope cannot "+format+": ask an administrator", args...).Because(api.ReasonOutOfScope)
}

// KeepSchedules runs change on a draft, and applies KeepGuard if a protected volume leaves a schedule by it.
func KeepSchedules(ctx context.Context, s *catalog.State, entry *catalog.Volume, change func() error) error {
	refusal := KeepGuard(ctx, "take the protected volume %s out of a schedule", entry.Name)
	if refusal == nil || !entry.Protected {
		return change()
	}
	var covering []*catalog.Schedule
	for i := range s.Schedules {
		if s.Covers(&s.Schedules[i], entry) {
			covering = append(covering, &s.Schedules[i])
		}
	}
	if err := change(); err != nil {
		return err
	}
	for _, x := range covering {
		if !s.Covers(x, s.VolumeByID(entry.ID)) {
			return refusal
		}
	}
	return nil
}
