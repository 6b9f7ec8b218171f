package catalog

import (
	"path/filepath"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/identity"
)

// StoredState returns the catalogue in a data directory. The node may be running.
func StoredState(dataDir string) (State, error) {
	text, err := readBounded(filepath.Join(dataDir, fileName))
	if err != nil {
		return State{}, err
	}
	return Decode(text)
}

// StoredSettings returns the site's settings as a node last stored them. The node may be running.
func StoredSettings(dataDir string) (Settings, error) {
	s, err := StoredState(dataDir)
	return s.Settings, err
}

// StoredMirrors returns the mirrors, with their keys, that a stopped node has in its data directory.
// For a cluster member, the caller must hold the directory's lock.
func StoredMirrors(dataDir string) ([]Mirror, error) {
	dir := filepath.Join(dataDir, "cluster")
	member, err := cluster.IsMember(dir)
	if err != nil {
		return nil, err
	}
	if !member {
		s, err := StoredState(dataDir)
		return s.Mirrors, err
	}
	id, err := identity.Load(dir)
	if err != nil {
		return nil, err
	}
	left, err := cluster.Inspect(dir)
	if err != nil {
		return nil, err
	}
	return ClusterMirrors(left.State, id.Secret.Open)
}
