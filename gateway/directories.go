package gateway

import (
	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks"
)

// MountsFileText returns the mounts file (see config.MountsSuffix) for a complete configuration.
// It names the file systems that hold the node's directories now.
func MountsFileText(c *config.Config) []byte { return disks.MountsFileText(c) }

func (n *Node) warnOfDirectories() {
	for _, w := range n.dirs.Warnings {
		switch text := w.Text + ": " + w.Remedy; w.Kind {
		case disks.InMemory:
			n.events.Emit("warning", "directory_in_memory", uuid.Nil, text)
		case disks.NotMounted:
			n.events.Emit("warning", "disk_not_mounted", uuid.Nil, text)
		default:
			n.log.Info("note on the node's directories", "note", text)
		}
	}
}
