package scsi

import (
	"context"
	"errors"
	"fmt"
)

// Failover is an Elsewhere that helps commands through a change of the unit's owner. Without it,
// an interrupted command is answered at once.
type Failover interface {
	Elsewhere
	// Hold waits, for a limited time, until some node accepts commands for the unit.
	Hold(ctx context.Context)
	// Confirm asks the unit's owner about a change that the medium failed with cause, which wraps
	// ErrStandby or ErrTransition. It returns nil if the change took effect and reached its level,
	// an error that wraps cause and ErrNotWritten if it never will, and cause if that is unknown.
	Confirm(ctx context.Context, n Nexus, cause error) error
}

// commit ends a landing at the level due to this initiator.
func (c *call) commit(ctx context.Context, landing Landing, fua bool) error {
	return c.confirm(ctx, landing.Commit(ctx, fua || c.writeThrough()))
}

// confirm takes the result of a change of the medium. If a change of owner interrupted it, confirm
// returns its true outcome or ErrOutcomeUnknown, so that only an unwritten change ends with BUSY.
func (c *call) confirm(ctx context.Context, err error) error {
	inDoubt := func() bool { return err != nil && c.moving(err) && !errors.Is(err, ErrNotWritten) }
	if !inDoubt() {
		return err
	}
	if f, ok := c.unit.opt.Elsewhere.(Failover); ok {
		WillWait(ctx)
		if err = f.Confirm(ctx, c.nexus, err); !inDoubt() {
			return err
		}
	}
	return fmt.Errorf("%w: %v", ErrOutcomeUnknown, err)
}

// hold delays the answer to a command that met a change of owner until a retry can succeed.
// Initiators limit their retries: QEMU gives up after seven.
func (c *call) hold(ctx context.Context, res Result) Result {
	if f, ok := c.unit.opt.Elsewhere.(Failover); ok {
		WillWait(ctx)
		f.Hold(ctx)
	}
	return c.attentionForBusy(ctx, res)
}

// attentionForBusy replaces BUSY with a pending unit attention, which saves the initiator a retry.
// A copy would repeat the command itself, and meet the same attention each time.
func (c *call) attentionForBusy(ctx context.Context, res Result) Result {
	if res.Status != Busy || c.cmd.Route == Forwarded || c.cmd.nested || ctx.Err() != nil {
		return res
	}
	u := c.unit
	u.mu.Lock()
	defer u.mu.Unlock()
	if st := u.nexusLocked(c.nexus); st != nil {
		if ua, pending := st.pop(); pending {
			return c.fail(newFault(UnitAttention, ua.asc, ua.ascq))
		}
	}
	return res
}
