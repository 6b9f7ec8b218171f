package replicator

import (
	"context"
	"slices"
	"time"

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
	if v.ended == v.epoch {
		return true // no write may follow the end record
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
	urgent := v.mustEnd()
	if !x.state.MayOwn(c, heir) {
		if !urgent {
			v.heir = uuid.Nil
			return false
		}
		heir = v.r.self
	}
	if v.heir == uuid.Nil {
		if queued := x.room <= 0 && !urgent; queued || v.now < v.stays {
			return false
		}
		x.room--
		v.hurry = v.now + v.r.pace().Write(v.r.opt.Protocol.AskAgain)
	}
	v.heir = heir
	return true
}

// yield takes the next step of a handover, if one is due.
func (v *Volume) yield(now time.Time) {
	committed, late := v.node.Committed() >= v.last, v.now >= v.hurry
	whole := committed || v.ended == v.epoch
	if v.peerAwaitsEnd() {
		v.resumes = v.now + v.r.opt.Protocol.AskAgain
	}
	// The leaving peer still votes, so a new epoch could begin and supersede the end record.
	paused := v.ended == v.epoch && v.now < v.resumes && !v.r.stopping.Load()
	switch {
	case !committed && !late, paused:
	case committed && v.appendEnd():
		v.work(now)
	case whole || !v.answersEarly():
		heir := v.heir
		v.heir, v.given, v.whole = uuid.Nil, v.epoch, whole
		v.node.Yield(replication.NodeID(heir))
		v.work(now)
	default: // acknowledged writes would be lost
		v.heir, v.stays = uuid.Nil, v.now+v.r.opt.Protocol.AskAgain
	}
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
	left := r.all()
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
