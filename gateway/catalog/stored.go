package catalog

import (
	"path/filepath"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/identity"
)

// StoredMirrors returns the mirrors, with their keys, that a stopped node has in its data directory.
// For a cluster member, the caller must hold the directory's lock.
func StoredMirrors(dataDir string) ([]Mirror, error) {
	dir := filepath.Join(dataDir, "cluster")
	member, err := cluster.IsMember(dir)
	if err != nil {
		return nil, err
	}
	if !member {
		text, err := readBounded(filepath.Join(dataDir, fileName))
		if err != nil {
			return nil, err
		}
		s, err := Decode(text)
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
