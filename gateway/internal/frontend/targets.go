package frontend

import (
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
)

// target is a target that is in force.
type target struct {
	entry     catalog.Target
	inventory *scsi.Inventory
}

var _ iscsi.CredentialSource = (*Frontend)(nil)

// Authorize implements iscsi.Backend.
func (f *Frontend) Authorize(ctx context.Context, initiator, name string) (iscsi.Access, error) {
	// Initiators take a refusal, a list of targets, a missing LUN or a disk's size as final, so an old
	// catalogue must give none.
	if !f.Accepting() || f.paths.Ready() != nil || !f.paths.AwaitQuorum(ctx) {
		return iscsi.Access{}, iscsi.ErrUnavailable
	}
	f.mu.RLock()
	defer f.mu.RUnlock()
	if name == "" { // discovery: what it lists is what the initiator may use
		return iscsi.Access{}, nil
	}
	access, err := f.accessLocked(initiator, name)
	if err == nil {
		access.Group = f.paths.BestGroup(&f.targets[name].entry)
	}
	return access, err
}

func (f *Frontend) accessLocked(initiator, name string) (iscsi.Access, error) {
	t := f.targets[name]
	if t == nil {
		return iscsi.Access{}, iscsi.ErrNotFound
	}
	access := iscsi.Access{Units: t.inventory}
	acl := t.entry.ACL(initiator)
	switch {
	case acl != nil && acl.CHAP != nil:
		access.CHAP, access.PreviousCHAP = credentials(acl.CHAP), credentials(acl.Previous)
	case acl == nil && !f.Open(name):
		return iscsi.Access{}, iscsi.ErrForbidden
	}
	return access, nil
}

func credentials(c *catalog.CHAP) *iscsi.CHAP {
	if c == nil {
		return nil
	}
	return &iscsi.CHAP{User: c.User, Secret: c.Secret, MutualUser: c.MutualUser, MutualSecret: c.MutualSecret}
}

// Credentials implements iscsi.CredentialSource.
func (f *Frontend) Credentials(_ context.Context, initiator string) (list []iscsi.CHAP) {
	f.mu.RLock()
	defer f.mu.RUnlock()
	for _, name := range slices.Sorted(maps.Keys(f.targets)) {
		if acl := f.targets[name].entry.ACL(initiator); acl != nil && acl.CHAP != nil {
			list = append(list, *credentials(acl.CHAP))
			if acl.Previous != nil {
				list = append(list, *credentials(acl.Previous))
			}
		}
	}
	return list
}

// Targets implements iscsi.Backend.
func (f *Frontend) Targets(_ context.Context, initiator string) []string {
	f.mu.RLock()
	defer f.mu.RUnlock()
	var names []string
	for name, t := range f.targets {
		if t.entry.ACL(initiator) != nil || f.Open(name) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// CopyPeers implements scsi.Peers. Anyone can claim an initiator name, so a target that requires
// CHAP counts only if the session has proved credentials that this target accepts.
func (f *Frontend) CopyPeers(n scsi.Nexus) (peers []*scsi.Inventory) {
	proved := func(c *iscsi.CHAP) bool { return c != nil && f.Server.Proved(n, c.User, c.Secret) }
	for _, name := range f.Targets(context.Background(), n.InitiatorName) {
		f.mu.RLock()
		access, err := f.accessLocked(n.InitiatorName, name)
		f.mu.RUnlock()
		if err == nil && name != n.TargetName && (access.CHAP == nil || proved(access.CHAP) || proved(access.PreviousCHAP)) {
			peers = append(peers, access.Units.(*scsi.Inventory))
		}
	}
	return peers
}

// Publish applies the named targets of a catalogue, and removes those that it does not have.
// Initiators learn of a changed LUN map by a unit attention, and those that lose access are logged out.
func (f *Frontend) Publish(state catalog.State, targets []string, unitOf func(uuid.UUID) *scsi.LogicalUnit) {
	f.attached.Reconcile(&state)
	f.mu.Lock()
	defer f.mu.Unlock()
	f.hosts = state.Hosts
	for _, name := range targets {
		t, entry := f.targets[name], state.Target(name)
		if entry == nil {
			if t != nil {
				delete(f.targets, name)
				f.revokeLocked(&t.entry, nil)
				f.remapLocked(t, nil, unitOf)
			}
			continue
		}
		if t == nil {
			t = &target{inventory: scsi.NewInventory()}
			t.inventory.SetPeers(f)
		}
		f.revokeLocked(&t.entry, entry)
		t.entry, f.targets[name] = *entry, t
		f.remapLocked(t, entry.LUNs, unitOf)
	}
}

// remapLocked makes an inventory hold exactly the given LUNs.
func (f *Frontend) remapLocked(t *target, want []catalog.LUN, unitOf func(uuid.UUID) *scsi.LogicalUnit) {
	units := map[uint16]scsi.LUN{}
	for _, lun := range want {
		if unit := unitOf(lun.Unit()); unit != nil {
			units[lun.Number] = scsi.LUN{
				Number: lun.Number, Unit: unit, ReadOnly: lun.ReadOnly,
				Tracker: f.attached.LUN(t.entry.Name, lun.Number), Revision: f.attached.Revision(t.entry.Name, lun.Number),
			}
		}
	}
	for _, lun := range t.inventory.LUNs() {
		if units[lun.Number] == lun {
			delete(units, lun.Number)
			continue
		}
		if err := t.inventory.Unmap(lun.Number); err != nil {
			f.log.Error("LUN was not unmapped", "target", t.entry.Name, "lun", lun.Number, "err", err)
		}
	}
	for number, lun := range units {
		if err := t.inventory.Add(lun); err != nil {
			f.log.Error("LUN was not mapped", "target", t.entry.Name, "lun", number, "err", err)
		}
	}
}
