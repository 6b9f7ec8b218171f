package scsi

import "context"

// BatchLanding is a Landing whose commit needs no waiting goroutine.
type BatchLanding interface {
	Landing
	// Submit is the first half of Commit, and does not wait. It returns nil, and does nothing, if this
	// write cannot be batched. Otherwise ready is called once, possibly before Submit returns, and must
	// not block. Commit follows, with the same fua, and does not wait if reached is true.
	//
	// A write cannot be aborted until ready is called. So that must happen, at the latest, soon after
	// the write is visible or has failed.
	Submit(fua bool, ready func(reached bool)) Batch
}

// Batch is a comparable value that stands for writes which a medium commits together.
type Batch interface {
	// Start says that no more writes are at hand. It does not wait.
	Start()
}

// Begin is Execute, except that it may return a Batch in place of a Result: the command is a write
// that was submitted to a BatchLanding. It keeps its range lock and its place in the task set. The
// caller must start the Batch, and call Command.Finish after ready.
func (v *Inventory) Begin(ctx context.Context, n Nexus, lun uint64, cmd *Command, ready func(reached bool)) (Result, Batch) {
	if cmd.call != nil {
		cmd.call.pending.ready = ready
	}
	res := v.Execute(ctx, n, lun, cmd)
	if cmd.call != nil {
		return Result{}, cmd.call.pending.batch
	}
	return res, nil
}

// pendingWrite is the state of a call between Begin and Finish.
type pendingWrite struct {
	ready   func(reached bool) // nil: the call cannot be batched
	batch   Batch              // nil: nothing was submitted
	landing Landing            // until it is committed
	fua     bool
	bytes   int64
	err     error // of Commit
}

// submit reports whether the command's only landing has joined a batch.
func (c *call) submit(landing Landing, blocks uint64, fua bool) bool {
	p := &c.pending
	if l, ok := landing.(BatchLanding); ok && p.ready != nil {
		p.landing, p.fua, p.bytes = l, fua || c.writeThrough(), int64(blocks)*int64(c.geometry.BlockSize)
		p.batch = l.Submit(p.fua, p.ready)
	}
	return p.batch != nil
}

// Succeeded commits a submitted write. If it reports true, Finish does not wait.
func (cmd *Command) Succeeded(ctx context.Context) bool {
	p := &cmd.call.pending
	if p.landing != nil {
		p.err, p.landing = p.landing.Commit(ctx, p.fua), nil
	}
	return p.err == nil
}

// Finish ends a write that Inventory.Begin has submitted.
func (cmd *Command) Finish(ctx context.Context) (res Result) {
	c := cmd.call
	var err error
	if !cmd.Succeeded(ctx) {
		err = c.confirm(ctx, c.pending.err)
	}
	c.unit.locks.release(&c.lock)
	if err != nil {
		res = c.failErr(ctx, err)
	}
	if res.DataOut = c.pending.bytes; c.moved {
		res = c.hold(ctx, res)
	}
	return c.leave(res)
}
