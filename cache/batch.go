package cache

import (
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/cache/journal"
)

// A batched write has no goroutine while it waits for the journal and the replicas. Only success is
// handled here. After an error or a delay, Commit waits and applies the policy as for any other write.

// quorumPatience is how long batched writes wait for a quorum. It delays their abort by up to twice that.
const quorumPatience = 25 * time.Millisecond

// Batch stands for the writes that were submitted to an engine.
type Batch struct {
	journal *journal.Journal
	sender  Sender // nil without replicas
}

// Start begins their commit, and does not wait. Without it, they wait up to 2 ms for more.
func (b Batch) Start() {
	if b.sender != nil {
		b.sender.Send()
	}
	b.journal.Hurry()
}

// batched is the state of an op after Landing.Submit.
type batched struct {
	ready   func(reached bool)
	lsn     LSN
	since   time.Time // when the current wait began
	reached bool
}

// wake hands the op back to its command, which may recycle it at once.
func (o *op) wake(reached bool) {
	o.batch.reached = reached
	o.batch.ready(reached)
}

// uncommitted holds a volume's batched writes that are in its journal and wait for a quorum.
type uncommitted struct {
	mu      sync.Mutex
	ops     []*op // oldest first
	timer   *time.Timer
	ticking bool
}

func (u *uncommitted) add(o *op) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if o.v.quorum.get().LSN >= o.batch.lsn {
		o.wake(true)
		return
	}
	u.ops = append(u.ops, o)
	if u.timer == nil {
		u.timer = time.AfterFunc(quorumPatience, u.expire)
	} else if !u.ticking {
		u.timer.Reset(quorumPatience)
	}
	u.ticking = true
}

// commit follows an advance of the quorum watermark to lsn.
func (u *uncommitted) commit(lsn LSN) {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.wakeLocked(true, func(b *batched) bool { return b.lsn <= lsn })
}

func (u *uncommitted) expire() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.wakeLocked(false, func(b *batched) bool { return time.Since(b.since) >= quorumPatience })
	if u.ticking = len(u.ops) > 0; u.ticking {
		u.timer.Reset(quorumPatience)
	}
}

// wakeLocked wakes the oldest writes for which done holds.
func (u *uncommitted) wakeLocked(reached bool, done func(*batched) bool) {
	n, now := 0, time.Now()
	for ; n < len(u.ops) && done(&u.ops[n].batch); n++ {
		o := u.ops[n]
		o.v.waits.replication.add(now.Sub(o.batch.since))
		o.wake(reached)
	}
	u.ops = slices.Delete(u.ops, 0, n)
}
