package gateway

import (
	"context"
	"errors"

	"github.com/isergate/isergate/cluster"
)

// releaseOldLease lets other nodes serve the volumes of a crashed process while this one replays
// its journal.
func (n *Node) releaseOldLease(ctx context.Context) {
	c := &n.cfg.Cluster
	switch released, err := cluster.ReleaseLease(ctx, cluster.Options{Dir: n.clusterDir(), Listen: c.Listen, Heartbeat: c.Heartbeat()}); {
	case released:
		n.log.Info("released the lease of the previous process, so other nodes take its volumes over")
	case err != nil && !errors.Is(err, cluster.ErrNoMember):
		n.log.Info("the lease of the previous process was not released", "err", err)
	}
}
