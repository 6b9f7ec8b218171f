package testsite

import (
	"slices"
	"strings"
	"syscall"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/gateway/api"
)

// failIfFull models a full copy-on-write file system: syncs fail, and drop what they should have written.
func (n *SimNode) failIfFull(op vfs.Op, name string, _ int64, _ int) error {
	if !n.DiskFull.Load() || op != vfs.OpSyncData && op != vfs.OpSync && op != vfs.OpCreate {
		return nil
	}
	if op != vfs.OpCreate {
		n.Disk.LoseUnsynced(name)
	}
	return syscall.ENOSPC
}

// ReportsFullDisk reports whether a node lists a problem that names the directory of another.
func (n *SimNode) ReportsFullDisk(of *SimNode) bool {
	health, err := n.Client.Health(n.Site.W.T.Context())
	NoError(n.Site.W.T, err)
	return slices.ContainsFunc(health.Problems, func(p api.Problem) bool {
		return p.ID == "node_impaired:journal_disk_full" && p.Severity == api.SeverityCritical && strings.Contains(p.Detail, of.Cfg.DataDir)
	})
}

// failIfBroken fails the writes to the files whose path contains BrokenFiles. The maps' store counts as /maps/.
func (n *SimNode) failIfBroken(op vfs.Op, name string, _ int64, _ int) error {
	writes := op == vfs.OpCreate || op == vfs.OpWrite || op == vfs.OpWritev
	if part := n.BrokenFiles.Load(); writes && part != nil && strings.Contains(name, *part) {
		return syscall.EIO
	}
	return nil
}

func (n *SimNode) BreakFiles(part string) (cure func()) {
	n.BrokenFiles.Store(&part)
	return func() { n.BrokenFiles.Store(nil) }
}
