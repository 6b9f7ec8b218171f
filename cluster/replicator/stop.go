package replicator

import (
	"context"
	"maps"
	"slices"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/objectstore/backoff"
)

// ender is a Replica that keeps end records. DESIGN.md describes them under "Orderly stops".
type ender interface {
	End() (cache.Entry, error)
	Ended() (epoch uint64)
}

var _ ender = (*cache.Replica)(nil)

// StopServing ends the epochs of this node, and waits until ctx ends for their end records to reach
// the replicas. Afterwards the node serves nothing and begins no epoch, but is still a replica.
func (r *Replicator) StopServing(ctx context.Context) {
	r.stopping.Store(true)
	r.wake()
	r.await(ctx, func(v *Volume) bool {
		return !v.ownedLocked() || !v.needsEnd() || v.given == replication.Epoch(v.config.Epoch)
	})
	for _, v := range r.all() {
		v.mu.Lock()
		owned := v.ownedLocked()
		v.mu.Unlock()
		if owned {
			v.Close()
		}
	}
}

// AwaitEnds asks the other owners to end their epochs, and waits until this node has their end records
// or ctx ends. It is for a node whose stop costs the cluster its quorum, after which an owner could
// tell no replica of its own stop. Call it after StopServing.
func (r *Replicator) AwaitEnds(ctx context.Context) {
	s := r.cluster.State()
	for _, v := range r.all() {
		if c := s.Configuration(v.id); c != nil {
			v.mu.Lock()
			v.awaited = replication.Epoch(c.Epoch)
			v.mu.Unlock()
		}
	}
	r.leaving.Store(true)
	r.mu.RLock()
	for c := range r.conns {
		c.sendPing()
	}
	r.mu.RUnlock()
	r.await(ctx, func(v *Volume) bool {
		s := r.cluster.State()
		c := s.Configuration(v.id)
		if c == nil || !v.needsEnd() || s.Ownerless(c) || v.holdsAwaitedEnd() {
			return true
		}
		return !slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return m.Node == r.self })
	})
}

// await returns when each open volume has been done once, no peer is connected, or ctx ends. It calls
// done under the volume's mutex.
func (r *Replicator) await(ctx context.Context, done func(*Volume) bool) {
	for left := r.all(); ; {
		left = slices.DeleteFunc(left, func(v *Volume) bool {
			v.mu.Lock()
			defer v.mu.Unlock()
			return v.closed || v.broken != nil || done(v)
		})
		r.mu.RLock()
		alone := len(r.conns) == 0
		r.mu.RUnlock()
		if len(left) == 0 || alone || backoff.Sleep(ctx, r.opt.Protocol.AskAgain/100) != nil {
			return
		}
	}
}

func (r *Replicator) all() []*Volume {
	r.mu.RLock()
	defer r.mu.RUnlock()
	return slices.Collect(maps.Values(r.volumes))
}

func (v *Volume) ownedLocked() bool { return v.config != nil && v.config.Owner == v.r.self }

// declines reports whether c names a stopping node as the owner of a new epoch. Its fence record would
// supersede the last end record.
func (v *Volume) declines(c *meta.Configuration) bool {
	if c == nil || c.Owner != v.r.self || !v.r.stopping.Load() {
		return false
	}
	return v.config == nil || v.config.Epoch != c.Epoch
}

// needsEnd reports whether a successor reports a loss unless it has an end record.
func (v *Volume) needsEnd() bool {
	_, ok := v.replica.(ender)
	return ok && v.answersEarly()
}

// mustEnd reports whether the owner has to end its epoch even without a successor.
func (v *Volume) mustEnd() bool {
	lastChance := v.r.stopping.Load() || v.peerAwaitsEnd()
	return lastChance && v.needsEnd()
}

// peerAwaitsEnd reports whether a connected replica is in AwaitEnds.
func (v *Volume) peerAwaitsEnd() bool {
	return slices.ContainsFunc(v.lanes, func(l *lane) bool { return l.conn.owner && l.conn.features.Load()&featureLeaving != 0 })
}

// appendEnd appends the epoch's end record, and reports whether it did. The log must be committed.
func (v *Volume) appendEnd() bool {
	if v.ended == v.epoch || !v.needsEnd() {
		return false
	}
	e, err := v.replica.(ender).End()
	if err != nil {
		v.r.log.Warn("cannot record the end of the epoch", "volume", v.id, "err", err)
		return false
	}
	lsn, ok := v.node.Append(replication.Record{Bytes: e.Bytes(), Sum: e.Digest(), Data: e})
	if !ok {
		e.Abandon()
		return false
	}
	v.last, v.ended = lsn, v.epoch
	return true
}

// holdsAwaitedEnd reports whether AwaitEnds is done with the volume. It then takes no more messages,
// so that the end record stays its last.
func (v *Volume) holdsAwaitedEnd() bool {
	if v.awaited == 0 {
		return false
	}
	e, ok := v.replica.(ender)
	return ok && replication.Epoch(e.Ended()) >= v.awaited
}
