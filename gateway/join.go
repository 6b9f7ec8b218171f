package gateway

import (
	"fmt"
	"os"
	"slices"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore"
)

// checkJoiningBucket refuses a node that would store new volumes outside the cluster's buckets. It
// can run before the node has its cluster's catalogue, so it reads the Raft state.
func (n *Node) checkJoiningBucket(m *cluster.Member, b cluster.Bucket) error {
	s := m.State()
	mirrors, _ := catalog.ClusterMirrors(s, m.Unseal) // an unreadable list is not in force either
	state := catalog.State{Mirrors: mirrors}
	ours, theirs := state.Replacement(n.buckets.Main), state.Replacement(b.URL)
	switch {
	case mayBeSameBucket(ours, theirs):
	case b.Local && n.buckets.Local(ours): // a trial with default buckets, which local_bucket reports
	case slices.ContainsFunc(s.Volumes, func(v *meta.Volume) bool { return v.Bucket == theirs }): // as after a repoint
	default:
		return fmt.Errorf("the node's bucket is %s, but the cluster's is %s: set bucket.url (or --bucket) to that, restart the node, and join again",
			api.ReadableURLs(b.URL), api.ReadableURLs(ours))
	}
	return nil
}

// mayBeSameBucket ignores endpoints and other options, because one store can have several addresses.
func mayBeSameBucket(a, b string) bool {
	x, errX := objectstore.ParseURL(a)
	y, errY := objectstore.ParseURL(b)
	if errX != nil || errY != nil || x.Scheme != y.Scheme {
		return false
	}
	if x.Dir == y.Dir {
		return x.Bucket == y.Bucket && x.Prefix == y.Prefix
	}
	dirX, errX := os.Stat(x.Dir)
	dirY, errY := os.Stat(y.Dir)
	return errX == nil && errY == nil && os.SameFile(dirX, dirY)
}
