package api

import "strings"

// FrozenPrefix begins the names of the only snapshots that RoleSnapshotter may take and delete.
// No UUID begins with it, so a UUID cannot select another snapshot.
const FrozenPrefix = "frozen-"

// snapshotterRule opens an operator's route to a snapshotter, for the requests that it accepts.
type snapshotterRule scopeRule

func (r snapshotterRule) apply(e *endpoint) { e.snapshotterRule = r }

// admitsSnapshotter requires a scope, because only scoped requests are checked against rules.
func (e *endpoint) admitsSnapshotter(p Principal) bool {
	return e.snapshotterRule != nil && p.Role == RoleSnapshotter && p.Scope != (Scope{})
}

// takesFrozen limits a snapshotter's new snapshots. Retention would block a purge of the volume.
func takesFrozen(c *scopedCall) error {
	var name string
	var marked bool
	switch in := c.in.(type) {
	case *CreateSnapshot:
		name, marked = in.Name, in.Retain || in.Labels != nil
	case *CreateGroupSnapshot:
		name, marked = in.Name, in.Retain || in.Labels != nil
	}
	if marked {
		return errOutOfScope("a snapshotter cannot label or retain a snapshot")
	}
	return requireFrozen(name)
}

// deletesFrozen keeps a snapshotter from deleting the snapshots of schedules and operators.
func deletesFrozen(c *scopedCall) error {
	return requireFrozen(c.args[1])
}

func requireFrozen(name string) error {
	if !strings.HasPrefix(name, FrozenPrefix) {
		return errOutOfScope("a snapshotter cannot take or delete the snapshot %.80q: use a name that begins with %q", name, FrozenPrefix)
	}
	return nil
}
