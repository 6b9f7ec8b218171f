package health

import (
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

// The subjects of node_impaired for a failing disk.
const (
	diskFailed     = "disk_failed"
	journalDamaged = "journal_damaged"
)

const diskAdvice = "Check the disk that the details name, and the kernel's log on that node. Repair the disk and restart the node, or replace the node. Stop no other node."

// failedDisk reports a member that keeps its lease although its journal or maps cannot be written.
func (e *evaluation) failedDisk(n *api.NodeOverview) {
	if n.Status == nil || n.Status.DiskError == "" || e.down[n.ID] != nil {
		return
	}
	f, _ := e.problem(api.ProblemNodeImpaired, diskFailed+"-"+n.ID)
	f.on(n.ID).Title, f.Detail = "Disk failed", n.Status.DiskError
	f.Summary = fmt.Sprintf("A disk of node %s has failed, so its peers take over its volumes.", e.name(n.ID))
	f.Next, f.Command = diskAdvice, "isergate problem list --details"
}

// damagedJournal reports dirty data that a node cannot read. It is critical while that node owns the volume.
func (e *evaluation) damagedJournal(node string, x api.Fault, s *api.VolumeSummary) {
	if s == nil {
		return
	}
	f, created := e.problem(api.ProblemNodeImpaired, journalDamaged+"-"+node)
	f.on(node).affects(s.Name).began(&x.Since)
	if created {
		f.Title, f.Command = "Journal disk damaged", "isergate problem list --details"
		f.Next = "Check that disk and the kernel's log, and stop no other node. The copy is repaired from the other nodes or the bucket."
		f.summarize = func(volumes string) string {
			text := fmt.Sprintf("The journal's disk on node %s cannot return data of %s that is not uploaded yet", e.name(node), volumes)
			if f.Severity == api.SeverityCritical {
				return text + ", so uploads wait, and those blocks cannot be read until they are overwritten."
			}
			return text + "."
		}
	} else {
		f.Detail += "; "
	}
	f.Detail += "volume " + s.Name + ": " + x.Text
	if e.Overview.Member && s.Owner != node {
		return
	}
	f.Severity = api.SeverityCritical
	f.Next = "Check that disk and the kernel's log, and keep the journal: uploads resume if it becomes readable. If it does not, copy the volume to other " +
		`storage from a host with "qemu-img convert --salvage" or ddrescue, restore the blocks that the details name from a backup, and run ` +
		`"isergate volume delete NAME --lost". Overwriting those blocks does not resume the uploads.`
	if e.Overview.Member {
		f.Next = "The volume moves within seconds if another node has a good copy, so start any node that is down. " + f.Next
	}
}

// ownerCannotRead reports whether a volume's owner has reported damage under its dirty data.
func (e *evaluation) ownerCannotRead(s *api.VolumeSummary) bool {
	for node, c := range e.Conditions {
		if c == nil || e.Overview.Member && node != s.Owner {
			continue
		}
		if slices.ContainsFunc(c.Faults, func(x api.Fault) bool { return x.Type == journalDamaged && x.Volume == s.UUID }) {
			return true
		}
	}
	return false
}
