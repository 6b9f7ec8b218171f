package gateway

import (
	"fmt"
	"os"
	"path/filepath"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
)

// The format level of a data directory is in the node's own catalogue file, which older versions
// then refuse. A cluster member copies the cluster's level there.

// initLevel starts a new installation at the newest level. A new catalogue beside existing maps or
// cluster state only replaces a lost one.
func (n *Node) initLevel(isMember bool) error {
	n.own = n.catalog
	if _, err := os.Stat(filepath.Join(n.cfg.DataDir, "maps")); err == nil || isMember || n.own.State().Revision > 0 {
		return nil
	}
	return catalog.SetLevel(n.own, meta.SupportedLevel())
}

// followLevel adopts a committed level. It marks the data directory before anything new is written.
func (n *Node) followLevel(committed *catalog.State) {
	if int(committed.Level) <= n.engine.FormatLevel() {
		return
	}
	err := catalog.SetLevel(n.own, committed.Level)
	if err == nil {
		err = n.engine.RaiseFormatLevel(int(committed.Level))
	}
	if err != nil {
		n.events.Emit("error", "upgrade_not_applied", uuid.Nil, fmt.Sprintf("cannot apply the format level: %v: check the data directory and restart this node", err))
	} else {
		n.events.End("upgrade_not_applied", uuid.Nil)
	}
}
