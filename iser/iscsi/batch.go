package iscsi

import (
	"sync"

	"github.com/isergate/isergate/iser/scsi"
)

// The receiver submits each write that brings all its data, and starts one commit when it has no more
// PDUs at hand. One worker then answers all writes that have reached their level, with one send. The
// committer only queues them, so it never waits for an initiator.

// maxBatch is how many PDUs are handled before a commit starts regardless.
const maxBatch = 64

// submissions belongs to the goroutine whose turn it is to receive.
type submissions struct {
	batch scsi.Batch // not started yet, or nil
	pdus  int        // handled since its first write
	// skip counts, by the LUN's low byte, the writes that are not tried because one could not be batched.
	skip [256]uint8
}

func (b *submissions) skipOf(t *Task) *uint8 { return &b.skip[byte(t.LUN>>48)] }

// batchable reports whether the command may be given to scsi.Inventory.Begin.
func (t *Task) batchable() bool {
	_, ok := t.s.units.(*scsi.Inventory)
	return ok && t.sheddable() && !t.refused
}

// tries reports whether the receiver should try to submit t.
func (b *submissions) tries(t *Task) bool {
	if !t.whole || !t.batchable() {
		return false
	}
	skip := b.skipOf(t)
	if *skip > 0 {
		*skip--
		return false
	}
	*skip = apartFor // unless it succeeds
	return true
}

// add notes a write that has joined a batch. The caller must start the batch that it returns, if any.
func (b *submissions) add(batch scsi.Batch) (previous scsi.Batch) {
	if batch != b.batch {
		previous = b.take()
		b.batch = batch
	}
	return previous
}

// due returns the batch to start before the next Receive, unless more writes may follow at once.
func (b *submissions) due(dm Datamover) scsi.Batch {
	if b.batch == nil {
		return nil
	}
	b.pdus++
	if b.pdus < maxBatch && dm.Pending() {
		return nil
	}
	return b.take()
}

func (b *submissions) take() (batch scsi.Batch) {
	batch, b.batch, b.pdus = b.batch, nil, 0
	return batch
}

// submit is run for a write that may join a batch. If it does, the task continues in ready.
func (t *Task) submit() scsi.Batch {
	t.holds.Store(2)
	res, batch := t.s.units.(*scsi.Inventory).Begin(&t.ctx, t.s.nexus, uint64(t.LUN), &t.cmd, t.readyFunc)
	if batch == nil {
		t.respond(t.unlessShed(res))
		return nil
	}
	t.submitted = true
	t.ctx.receiver.Store(nil)
	t.release()
	return batch
}

// ready is called by the medium, and does not block.
func (t *Task) ready(reached bool) {
	t.reached = reached
	t.release()
}

// release lets the task continue once both submit and ready have called it.
func (t *Task) release() {
	switch c := t.c; {
	case t.holds.Add(-1) > 0:
	case !t.reached:
		c.srv.workers.run(job{task: t})
	case c.durable.push(t):
		c.srv.workers.run(job{answer: c})
	}
}

// durable holds a connection's submitted writes that have reached their level.
type durable struct {
	mu    sync.Mutex
	tasks taskList
}

// push reports whether t is the first, and so needs a worker.
func (d *durable) push(t *Task) bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.tasks.push(t)
	return d.tasks.first == t
}

func (d *durable) take() (all taskList) {
	d.mu.Lock()
	defer d.mu.Unlock()
	all, d.tasks = d.tasks, taskList{}
	return all
}

// answer completes the durable writes. All leave their units before any response is sent, and later
// ones get another worker. So an initiator that does not read holds no range lock and delays no reset.
func (c *conn) answer() {
	var finished taskList
	for tasks := c.durable.take(); tasks.first != nil; {
		if t := tasks.pop(); t.cmd.Succeeded(&t.ctx) {
			t.result, t.Batched = t.cmd.Finish(&t.ctx), true
			finished.push(t)
		} else {
			c.srv.workers.run(job{task: t})
		}
	}
	for finished.first != nil {
		t := finished.pop()
		t.respond(t.result, &t.ctx)
	}
	c.dm.Flush()
}

// taskList is a queue linked by Task.follower.
type taskList struct{ first, last *Task }

func (l *taskList) push(t *Task) {
	if l.first == nil {
		l.first = t
	} else {
		l.last.follower = t
	}
	l.last = t
}

func (l *taskList) pop() *Task {
	t := l.first
	l.first, t.follower = t.follower, nil
	return t
}
