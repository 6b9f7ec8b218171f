package gateway

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/disks"
	"github.com/isergate/isergate/gateway/internal/disks/journaldir"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/objectstore"
)

func isBlank(s *catalog.State) bool {
	return len(s.Volumes)+len(s.Targets) == 0 && s.Standby.Role == ""
}

// CheckUnused returns an error unless a node is stopped, has no volumes or targets, and has never been
// a cluster member. It may have been started on a new disk. The check changes nothing.
func CheckUnused(c *config.Config) error {
	if err := disks.CheckMounts(c); err != nil { // an unmounted disk looks like a new one
		return err
	}
	state, err := catalog.StoredState(c.DataDir)
	switch {
	case err != nil && !errors.Is(err, fs.ErrNotExist):
		return fmt.Errorf("cannot tell whether the data directory %s is in use: %w", c.DataDir, err)
	case cluster.WasMember(filepath.Join(c.DataDir, "cluster")), !isBlank(&state):
		return fmt.Errorf("the data directory %s has volumes or belongs to a cluster member. If this is the right machine, "+
			"start the node; or if its data is unusable, mount a new disk there", c.DataDir)
	case host.IsLocked(c.DataDir):
		return errors.New(`the node is running: stop it with "systemctl stop isergate"`)
	case c.Cache.JournalDir == "":
		return nil
	}
	_, noOwner := os.Stat(filepath.Join(c.Cache.JournalDir, journaldir.Owner))
	if _, unclaimed := os.Stat(filepath.Join(c.DataDir, journaldir.Journal)); noOwner == nil && unclaimed != nil {
		return fmt.Errorf("%s has the journal of the former node, which is unusable without its data directory: "+
			"if that is lost for good, move the journal's files away", c.Cache.JournalDir)
	}
	return nil
}

// excuseDenial handles a first start at which the store rejects the S3 key. The key in the node's files
// may have been replaced since they were written. A node that is about to join gets the new one then.
func (n *Node) excuseDenial(err error) error {
	switch {
	case !errors.Is(err, objectstore.ErrDenied) || !n.isUnused():
		return err
	case n.cfg.Cluster.TokenFile != "":
		n.log.Warn("the store rejects this node's own S3 key; the site's key will replace it after the join", "err", err)
		return nil
	case n.cfg.API.AuthorityKey == "": // init has not set the node up
		return err
	}
	return fmt.Errorf("%w\nIf this node has a new data disk, its files may have a former S3 key. Renew them with "+
		`"isergate init --join - --replace NODE", or for a site of one node with "isergate init --existing-site"`, err)
}
