package member

import (
	"fmt"
	"sync"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/replicator"
)

var _ replicator.LossWatcher = (*gate)(nil)

// gate keeps a replica from serving in an epoch until this node has applied everything that was
// committed before that epoch, above all the persistent reservations.
type gate struct {
	*cache.Replica
	*lossWatch
	recovered func() bool // the cluster was recovered from quorum loss since the volume was last served

	mu       sync.Mutex // guards what follows, and the order of calls
	released uint64     // epoch of the newest configuration applied
	waiting  uint64     // epoch to serve in once it is released; 0: none
	fence    cache.LSN
}

// Fence implements replicator.Replica.
func (g *gate) Fence(epoch uint64, lsn cache.LSN, mark uint64, whole bool) error {
	if !g.recovered() {
		return g.Replica.Fence(epoch, lsn, mark, whole)
	}
	return g.FenceAfterLoss(epoch, lsn, mark, fmt.Sprintf("a majority of the cluster was permanently lost: writes after LSN %d may be lost if only the lost nodes acknowledged them", lsn-1))
}

// Serve implements replicator.Replica.
func (g *gate) Serve(epoch uint64, fence cache.LSN) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.waiting, g.fence = epoch, fence
	g.serveLocked()
}

// Standby implements replicator.Replica.
func (g *gate) Standby() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.waiting != 0 {
		g.waiting = 0
		return
	}
	g.Replica.Standby()
}

// release records that the configuration of this epoch has been applied.
func (g *gate) release(epoch uint64) {
	g.judgeCuts()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.released = max(g.released, epoch)
	g.serveLocked()
}

func (g *gate) serveLocked() {
	if epoch := g.waiting; epoch != 0 && g.released >= epoch {
		g.waiting = 0
		g.Replica.Serve(epoch, g.fence)
	}
}
