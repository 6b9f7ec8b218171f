package scsi

import "context"

// AbortCommands aborts the commands of every nexus that victim selects, and returns when they have
// ended, or with ctx. victim runs under a lock of the unit, and must not block.
func (u *LogicalUnit) AbortCommands(ctx context.Context, victim func(Nexus) bool) error {
	return waitAll(ctx, u.abort(func(t *task) bool { return victim(t.nexus) }))
}
