package replicator

import (
	"context"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// handOver begins to hand the volume over if the cluster wants that, or Retire; or goes on to serve it if nobody is wanted any more. It returns whether the volume is on its way to another node.
func (v *Volume) handOver(x *round) bool {
	c := v.config
	if c == nil || c.Owner != v.r.self {
		v.retires = false
		return false
	}
	if epoch := replication.Epoch(c.Epoch); epoch != v.epoch {
		return epoch == v.given // nobody has it yet
	}
	heir := c.Wanted
	if heir == uuid.Nil && v.retires {
		if heir = v.heir; heir == uuid.Nil {
			heir = x.successor(c, v.r.designated(x.state, c))
		}
	}
	if heir == uuid.Nil && v.renews == v.epoch {
		heir = v.r.self
	}
	if heir == uuid.Nil || !x.state.MayOwn(c, heir) {
		v.heir = uuid.Nil
		return false
	}
	if v.heir == uuid.Nil {
		if x.room <= 0 || v.now < v.stays {
			return false
		}
		x.room--
		v.hurry = v.now + v.r.opt.Protocol.AskAgain
	}
	v.heir = heir
	return true
}

// Renew has the owner hand the volume over to itself, which starts a new epoch. It returns at once.
func (v *Volume) Renew() {
	v.mu.Lock()
	v.renews = v.epoch
	v.mu.Unlock()
	v.Wake()
}

// successor picks the next owner of a volume that leaves this node: the warm replica if it is
// eligible, and otherwise the one that owns the fewest volumes.
func (x *round) successor(c *meta.Configuration, warm uuid.UUID) uuid.UUID {
	if x.owned == nil {
		x.owned = x.state.Owned()
	}
	heir := x.state.Successor(c, x.owned)
	if warm != c.Owner && x.state.MayOwn(c, warm) && x.state.Leaving(x.state.Volume(c.Volume), warm) == 0 {
		heir = warm
	}
	x.owned[heir]++
	return heir
}

// Retire hands over the volumes that this node owns, for an orderly end: initiators wait a moment, and not until a lease has run out. It returns when the cluster has other owners for them, or ctx ends. Volumes that no other node may own stay,
// and so do those that this node is given later. It is still a replica: cluster.Member.Resign tells the others when that is over.
func (r *Replicator) Retire(ctx context.Context) {
	r.mu.RLock()
	left := slices.Collect(maps.Values(r.volumes))
	r.mu.RUnlock()
	for _, v := range left {
		v.mu.Lock()
		v.retires = true
		v.mu.Unlock()
	}
	r.wake()
	for index := uint64(0); ; {
		s, err := r.cluster.Watch(ctx, index)
		if err != nil {
			return
		}
		index = s.Index
		left = slices.DeleteFunc(left, func(v *Volume) bool {
			c := s.Configuration(v.id)
			return c == nil || c.Owner != r.self || r.volume(v.id) != v
		})
		if !slices.ContainsFunc(left, func(v *Volume) bool { return s.Successor(s.Configuration(v.id), nil) != uuid.Nil }) {
			return
		}
	}
}

// HandingOver reports whether Append refuses writes because the volume is moving to another node.
func (v *Volume) HandingOver() bool {
	v.mu.Lock()
	defer v.mu.Unlock()
	return v.heir != uuid.Nil
}
