package cache

import (
	"context"
	"fmt"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// A record is committed once every in-sync replica has synced it. Any later owner then has it, so it
// may be read and uploaded. It reaches level quorum only when those replicas are also enough.

// shortfall describes a volume with too few replicas for level quorum.
type shortfall struct{ have, need int }

func (s *shortfall) String() string {
	return fmt.Sprintf("it needs %d replicas in sync, and the volume has %d", s.need, s.have)
}

// Committed reports that every in-sync replica has synced the records up to lsn.
func (r *Replica) Committed(lsn LSN) {
	r.v.committed.advance(lsn, time.Now())
	r.v.advanceQuorum(lsn)
	r.v.destage.Commit(uint64(lsn))
	r.v.contractReached()
}

// SetCopies tells an owner how many sound replicas are in sync, and how many level quorum needs.
// Each of them must hold all committed records. Until the first call, any number is enough. Calls
// must not overlap with each other or with Committed.
func (r *Replica) SetCopies(have, need int) {
	v := r.v
	if have < need {
		v.shortfall.Store(&shortfall{have, need})
		return
	}
	if v.shortfall.Swap(nil) == nil {
		return
	}
	v.advanceQuorum(v.committed.get().LSN)
	v.contractReached()
	if f := v.e.opt.OnServing; f != nil && v.serving() == nil {
		f(v.id)
	}
}

// advanceQuorum is the only place where records reach level quorum.
func (v *Volume) advanceQuorum(committed LSN) {
	if v.shortfall.Load() == nil {
		v.quorum.advance(committed, time.Now())
		v.uncommitted.commit(committed)
	}
}

// waitsForCopies reports whether the policy makes commands wait for replicas that are missing.
func (v *Volume) waitsForCopies() bool {
	p := v.policy.Load()
	usesQuorum := p.Ack == Quorum || p.Flush == Quorum
	return usesQuorum && v.shortfall.Load() != nil
}

// awaitQuorum is the barrier at level quorum. The watermark never falls, so it also waits while
// replicas that once had lsn are missing.
func (v *Volume) awaitQuorum(ctx context.Context, lsn LSN) error {
	v.hurry(lsn)
	err := v.quorum.wait(ctx, lsn)
	for err == nil && v.shortfall.Load() != nil {
		if err = backoff.Sleep(ctx, 100*time.Millisecond); err == nil {
			err = v.serving()
		}
	}
	return err
}

// JournalDeleted reports whether a file of the node's journal was deleted, so that a restart would
// lose the replica. The engine wakes the Replicator when it finds that out.
func (r *Replica) JournalDeleted() bool { return r.v.e.space.fileDeleted.Load() }
