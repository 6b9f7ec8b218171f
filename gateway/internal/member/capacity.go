package member

import (
	"context"
	"sync"
	"time"

	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/scsi"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// capacityPoll is how often a node with unconfirmed capacities asks whether it has caught up.
	capacityPoll = time.Second
	// scanGrace lets a host finish its scans, and receive the unit attention, before its session
	// ends. A scan that loses its session leaves a disk of size 0.
	scanGrace = 10 * time.Second
)

// diskPath is one session's view of a volume.
type diskPath struct {
	volume *volume.Volume
	nexus  scsi.Nexus
}

// unconfirmedCapacities holds the capacities that this node has reported without the volume's owner.
// The volume may have grown while the node was cut off.
type unconfirmedCapacities struct {
	mu     sync.Mutex
	blocks map[diskPath]uint64
	added  chan struct{} // capacity 1
}

func (u *unconfirmedCapacities) init() {
	u.blocks, u.added = make(map[diskPath]uint64), make(chan struct{}, 1)
}

func (u *unconfirmedCapacities) add(path diskPath, blocks uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.blocks[path] = blocks
	select {
	case u.added <- struct{}{}:
	default:
	}
}

// take returns all entries and forgets them.
func (u *unconfirmedCapacities) take() map[diskPath]uint64 {
	u.mu.Lock()
	defer u.mu.Unlock()
	all := u.blocks
	u.blocks = make(map[diskPath]uint64)
	return all
}

// correctCapacities checks unconfirmed capacities against the cluster's current state, until ctx ends.
// A host that was told an outdated one gets a unit attention, which Linux only logs. Its session then
// ends, because open-iscsi 2.1.10 and later rescan their disks after each repeated login.
func (m *Member) correctCapacities(ctx context.Context, server *iscsi.Server) {
	for {
		select {
		case <-m.capacities.added:
		case <-ctx.Done():
			return
		}
		for !m.CatchUp(ctx) {
			if backoff.Sleep(ctx, capacityPoll) != nil {
				return
			}
		}
		misinformed := make(map[scsi.Nexus]bool)
		for path, blocks := range m.capacities.take() {
			if v := path.volume; v.Medium().Geometry().Blocks > blocks {
				m.log.Warn("a volume grew while this node was cut off, and a host has read its old size: the session ends so that the host rescans",
					"volume", v.Name(), "initiator", path.nexus.InitiatorName)
				v.Unit.CapacityChanged() // again: the attention for a new epoch drops earlier ones
				misinformed[path.nexus] = true
			}
		}
		for n := range misinformed {
			m.background.Go(func() {
				if backoff.Sleep(ctx, scanGrace) == nil {
					_ = server.DropInitiator(ctx, n.InitiatorName, n.TargetName) // it fails only with ctx
				}
			})
		}
	}
}
