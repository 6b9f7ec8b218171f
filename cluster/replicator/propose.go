package replicator

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
)

// proposalTimeout bounds a proposal to the cluster. The next one waits for it.
const proposalTimeout = 5 * time.Second

// maxBatchMembers keeps a batch below meta.MaxCommand. It admits 4,096 volumes with five replicas.
const maxBatchMembers = 5 * 4096

// batcher is a Cluster that can decide many changes in one log entry.
type batcher interface {
	Propose(ctx context.Context, b meta.Batch) error
}

var _ batcher = (*cluster.Member)(nil)

// proposals collects the volumes that have a change to propose.
type proposals struct {
	ready chan struct{} // the queue may have something to send

	mu    sync.Mutex // guards what follows
	queue []*Volume
	held  bool // more changes with the same cause are about to follow
}

func (p *proposals) add(volumes ...*Volume) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.queue = append(p.queue, volumes...)
	p.signalLocked()
}

// hold keeps the queue from being sent, or releases it.
func (p *proposals) hold(held bool) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.held = held
	p.signalLocked()
}

func (p *proposals) signalLocked() {
	if !p.held && len(p.queue) > 0 {
		signal(p.ready)
	}
}

func (p *proposals) take() (volumes []*Volume) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.held {
		volumes, p.queue = p.queue, nil
	}
	return volumes
}

// propose has the cluster decide on a change, one at a time. Its outcome shows in the state, and
// what is not decided is proposed again.
func (v *Volume) propose(c *replication.Change) {
	v.change = c
	if v.proposing {
		return
	}
	v.proposing = true
	if _, ok := v.r.cluster.(batcher); ok && v.config != nil && v.r.view.Load().state.Level >= meta.LevelFormat4 {
		v.r.proposals.add(v)
	} else {
		v.r.done.Go(v.sendChanges)
	}
}

// nextChange adds the pending change to b. If there is none, it returns false, and the next call
// of propose starts anew.
func (v *Volume) nextChange(b *meta.Batch) (members int, ok bool) {
	v.mu.Lock()
	defer v.mu.Unlock()
	c := v.change
	v.change = nil
	switch {
	case c == nil || v.closed || v.superseded(c):
		v.proposing = false
		return 0, false
	case c.InSync == nil:
		b.Moves = append(b.Moves, meta.Move{Volume: v.id, Version: c.Version, Owner: uuid.UUID(c.Owner), Whole: c.Whole || v.whole && v.epoch == 0})
		return 1, true
	}
	next := meta.Reconfigure{Volume: v.id, Version: c.Version, Compared: v.epoch != 0}
	for _, m := range c.InSync {
		next.InSync = append(next.InSync, meta.Member{Node: uuid.UUID(m.Node), Incarnation: uuid.UUID(m.Incarnation)})
	}
	b.Reconfigure = append(b.Reconfigure, next)
	return len(next.InSync), true
}

// superseded reports whether the cluster would refuse a change. While a slow cluster decides one,
// the volume asks for it again, and that repetition would delay the next change.
func (v *Volume) superseded(c *replication.Change) bool {
	if v.r.pace() == 0 {
		return false
	}
	now := v.r.cluster.State().Configuration(v.id)
	return now != nil && now.Version > c.Version
}

// sendChanges proposes the changes of one volume, below format level 4.
func (v *Volume) sendChanges() {
	for {
		var b meta.Batch
		if _, ok := v.nextChange(&b); !ok {
			return
		}
		ctx, cancel := context.WithTimeout(v.r.ctx, v.r.pace().Commit(proposalTimeout))
		var err error
		if b.Moves != nil {
			err = v.r.cluster.TakeOver(ctx, b.Moves...)
		} else {
			err = v.r.cluster.Reconfigure(ctx, b.Reconfigure[0])
		}
		cancel()
		if err != nil {
			v.r.log.Debug("cannot change the volume's replica configuration", "volume", v.id, "err", err)
		}
	}
}

// sendBatches proposes the queued changes of all volumes, one batch at a time.
func (r *Replicator) sendBatches(c batcher) {
	for {
		select {
		case <-r.ctx.Done():
			return
		case <-r.proposals.ready:
		}
		var b meta.Batch
		var sent []*Volume
		queue := r.proposals.take()
		for size := 0; len(queue) > 0 && size < maxBatchMembers; queue = queue[1:] {
			if members, ok := queue[0].nextChange(&b); ok {
				sent, size = append(sent, queue[0]), size+members
			}
		}
		if len(sent) == 0 {
			continue
		}
		ctx, cancel := context.WithTimeout(r.ctx, r.pace().Commit(proposalTimeout))
		if err := c.Propose(ctx, b); err != nil {
			r.log.Debug("cannot change replica configurations", "volumes", len(sent), "err", err)
		}
		cancel()
		r.proposals.add(append(queue, sent...)...) // those that were sent may have another change by now
	}
}

// takingOver reports whether the volume has moved here from a node whose lease has expired, and
// its epoch has not begun. Once it has, the volume proposes to drop that node.
func (v *Volume) takingOver(s *meta.State) bool {
	if !v.starting {
		return false
	}
	return v.config != nil && slices.ContainsFunc(v.config.InSync, func(m meta.Member) bool {
		l := s.Lease(m.Node)
		return l != nil && l.Expired
	})
}
