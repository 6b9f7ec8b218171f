package scsi

import (
	"context"
	"errors"
)

// Elsewhere is the way to the node that serves a logical unit, for one that others may serve. Methods may be called concurrently.
type Elsewhere interface {
	// Away reports whether another node serves the unit, as far as this one knows. It is asked before each command and does not wait.
	Away() bool

	// Forward has a command executed where the unit is served, and returns its result; cmd is not changed. It returns when the command has no more effect, also after ctx has ended. ErrHere: this
	// node serves the unit now, and nothing was done. told reports whether the initiator has heard of POWER ON, RESET since it was called last for the nexus: it is called right before a command is sent,
	// and what it says goes along.
	Forward(ctx context.Context, n Nexus, told func() bool, cmd *Command) (Result, error)
	// Reset is LogicalUnit.Reset where the unit is served, ClearTaskSet likewise. ErrHere as above.
	Reset(ctx context.Context, issuer Nexus) error
	ClearTaskSet(ctx context.Context, issuer Nexus) error
	// NexusLost tells that a nexus of which commands were forwarded has ended.
	NexusLost(n Nexus)
}

// ErrHere is returned by an Elsewhere: the unit is served on this node.
var ErrHere = errors.New("scsi: the unit is served here")

// Route says where a command may be executed.
type Route uint8

// Routes.
const (
	AnyNode   Route = iota // where the unit is served
	ThisNode               // here or not at all: the initiator follows the unit by itself
	Forwarded              // here or not at all: another node has forwarded it
)

// forward has a command executed where the unit is served. If here is true, nothing was done, and it is to be executed on this node.
func (c *call) forward(ctx context.Context, e Elsewhere) (res Result, here bool) {
	u, quiet := c.unit, c.op.has(ignoresAttention)
	st, stale := c.lockNexus(ctx)
	c.descriptor = u.dSense
	var ua attention
	pending := false
	if st != nil && !stale && !quiet && !c.cmd.nested {
		ua, pending = st.pop()
	}
	if st != nil && !stale && !pending {
		st.away = true
	}
	u.mu.Unlock()
	switch {
	case st == nil:
		return c.fail(faultAborted), false
	case stale:
		return c.fail(faultNoLogicalUnit), false
	case pending:
		return c.fail(newFault(UnitAttention, ua.asc, ua.ascq)), false
	}
	WillWait(ctx)
	told := func() (was bool) {
		u.mu.Lock()
		defer u.mu.Unlock()
		if !quiet {
			was, st.told = st.told, false
		}
		return was
	}
	res, err := e.Forward(ctx, c.nexus, told, c.forOwner())
	switch {
	case err == nil:
		return c.attentionForBusy(ctx, res), false
	case errors.Is(err, ErrHere), quiet && ctx.Err() == nil: // an INQUIRY is answered by whom it reaches
		return Result{}, true
	case ctx.Err() == nil && c.answersWithoutOwner(err):
		c.unconfirmed = true
		return Result{}, true
	}
	return c.attentionForBusy(ctx, c.failErr(ctx, err)), false
}

// moving reports whether err says that the unit is on its way to another node, to an initiator that leaves it to the nodes where that is.
func (c *call) moving(err error) bool {
	return c.unit != nil && c.unit.opt.Elsewhere != nil && c.cmd.Route != ThisNode && (errors.Is(err, ErrStandby) || errors.Is(err, ErrTransition))
}

// away returns the way to the node that serves the unit, or nil if that is this one.
func (u *LogicalUnit) away() Elsewhere {
	if e := u.opt.Elsewhere; e != nil && e.Away() {
		return e
	}
	return nil
}

// NexusForwarded begins a nexus whose initiator is connected to another node, unless it is established. If it was told there of POWER ON, RESET since its last command, it is not
// told again. It keeps what it has.
func (u *LogicalUnit) NexusForwarded(n Nexus, told bool) {
	u.NexusEstablished(n)
	if told {
		u.forget(n, uaPowerOn)
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	if reason, ok := u.missed[n.port()]; ok && told && u.nexuses[n] != nil {
		u.nexuses[n].raise(attention{ascParameters, uint8(reason)})
	}
	delete(u.missed, n.port())
}

// Moved tells that the unit is served in another epoch: by another node, or by this one anew. What it has kept in memory for initiators is gone, as after a loss of power, and they are told so, and
// that paths have changed.
func (u *LogicalUnit) Moved() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.reserved, u.holder, u.dSense, u.swp, u.missed = false, Nexus{}, false, false, nil
	for _, s := range u.nexuses {
		s.prevents = false
		s.raise(uaPowerOn)
		if !s.fresh { // otherwise it cannot have read the former states
			s.raise(uaAccessState)
		}
	}
}
