package cache

import (
	"context"

	"github.com/isergate/isergate/cache/internal/work"
)

// EndCommands fails the commands in flight, waits until all earlier writes are uploaded, and then
// serves the volume again. Unlike Retire, it succeeds if the bucket has lost older data, because a
// rollback may be the cure for that. It must not run concurrently with itself or Retire.
func (v *Volume) EndCommands(ctx context.Context) error {
	resume, err := v.quiesce(ctx, v.awaitUpload)
	if err != nil {
		return err
	}
	resume()
	// A restore must be able to reach what the caller records next.
	return v.destage.Shortage.Interrupt(ctx, func(ctx context.Context) error {
		return v.integrity.WhileAttachable(ctx, v.integrity.AwaitBridge)
	})
}

// quiesce refuses commands, including those in flight, and calls barrier with the last write. The
// volume is served again after a failure, or once resume is called.
func (v *Volume) quiesce(ctx context.Context, barrier func(context.Context, LSN) error) (resume func(), err error) {
	o := &work.Outage{State: work.Opening, Err: ErrClosed}
	v.mu.Lock() // later calls of submit see the outage
	served := v.down.CompareAndSwap(nil, o)
	v.offices.Add(1) // and so do writes that wait for a Replicator
	last := v.next
	v.mu.Unlock()
	if !served {
		return func() {}, v.Wait(ctx, Object)
	}
	resume = func() { v.down.CompareAndSwap(o, nil) }
	err = v.destage.Shortage.Interrupt(ctx, func(ctx context.Context) error { return barrier(ctx, v.lastWrite(last)) })
	if err == nil {
		err = v.RepairKey(ctx)
	}
	if err != nil {
		resume()
	}
	return resume, err
}
