package frontend

import (
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/iser/scsi"
)

// AdmitForwarded calls admit, unless the command comes from a host to which the volume is not
// attached: the node that forwarded it may not know of the detach yet. Publish waits for admit, so
// a command that passed the check is in the task set by the time that Detached selects its nexus.
func (f *Frontend) AdmitForwarded(volume uuid.UUID, n scsi.Nexus, admit func()) bool {
	if catalog.IsHostTarget(n.TargetName) {
		f.mu.RLock()
		defer f.mu.RUnlock()
		if t := f.targets[n.TargetName]; (t == nil || t.entry.VolumeLUN(volume) == nil) && !reaches(f.mappingLocked(volume), n, f.Open) {
			return false
		}
	}
	admit()
	return true
}

// Detached returns a test for the nexuses of hosts to which a volume is not attached now.
func (f *Frontend) Detached(volume uuid.UUID) func(scsi.Nexus) bool {
	f.mu.RLock()
	defer f.mu.RUnlock()
	mapping := f.mappingLocked(volume)
	return func(n scsi.Nexus) bool { return catalog.IsHostTarget(n.TargetName) && !reaches(mapping, n, f.Open) }
}

// mappingLocked returns the targets that map a volume.
func (f *Frontend) mappingLocked(volume uuid.UUID) (mapping []catalog.Target) {
	for _, t := range f.targets {
		if t.entry.VolumeLUN(volume) != nil {
			mapping = append(mapping, t.entry)
		}
	}
	return mapping
}

// reaches accepts any target of the initiator, because an EXTENDED COPY may address another target
// than the one that received it.
func reaches(mapping []catalog.Target, n scsi.Nexus, open func(string) bool) bool {
	return slices.ContainsFunc(mapping, func(t catalog.Target) bool { return t.ACL(n.InitiatorName) != nil || open(t.Name) })
}
