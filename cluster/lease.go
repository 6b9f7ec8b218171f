package cluster

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/meta"
)

// Lease is a time in which a node may serve what it owns. The zero value has passed.
type Lease struct {
	From   time.Time // before it was asked for
	Length time.Duration
}

// Left returns how much of the lease is left at a time that time.Now has returned; nothing, or less, if it has run out. It counts by the monotonic clock, which stands still while the machine is
// suspended, and by the wall clock, which does not: whichever has gone further. A wall clock that is set forward ends the lease too early, until the next renewal.
func (l Lease) Left(now time.Time) time.Duration {
	return l.Length - max(now.Sub(l.From), now.Round(0).Sub(l.From.Round(0)))
}

// remaining is Left by the monotonic clock alone, and at least 0. Left never returns more later,
// even if the wall clock is set back.
func (l Lease) remaining(now time.Time) time.Duration { return max(0, l.Length-now.Sub(l.From)) }

// Holds reports whether any of it is left.
func (l Lease) Holds(now time.Time) bool { return l.Left(now) > 0 }

// Lease returns the node's lease. A state that State returns afterwards is no older than it. The node
// may give time back, so a copy proves nothing about a time after the call.
func (m *Member) Lease() Lease { return *m.lease.Load() }

// Serves reports whether this node may serve a volume now: it owns it in that epoch, and holds its lease. An answer that takes time is given only if Serves
// still says so when it is complete.
func (m *Member) Serves(volume uuid.UUID, epoch uint64) bool {
	l := m.Lease() // first: the state is never older
	c := m.State().Configuration(volume)
	return c != nil && c.Owner == m.node && c.Epoch == epoch && l.Holds(time.Now())
}

// keepLease renews the node's lease as long as it lives.
func (m *Member) keepLease() {
	pause := time.NewTimer(0)
	defer pause.Stop()
	described, recordHolder := false, sync.OnceFunc(m.recordHolder)
	for {
		select {
		case <-m.life.Done():
			return
		case <-pause.C:
		case <-m.renew:
		case <-m.resign:
			m.endLease()
			m.forgetHolder()
			return
		}
		began := time.Now()
		err := m.renewLease()
		if err == nil {
			recordHolder()
		}
		// If the pace has risen during the renewal, the lease is shorter than the pace suggests.
		next := time.Until(m.rounds.next(began, min(m.Lease().Length, m.leaseLength())/4))
		if err != nil && m.life.Err() == nil {
			m.opt.Logger.Debug("the lease was not renewed", "err", err)
			next = m.opt.Heartbeat / 4
		} else if s := m.State(); !described || s.IsWitness(m.node) != m.wantsWitness(s) {
			described = m.describe() == nil
		}
		pause.Reset(next)
	}
}

// Resign ends the node's lease before its time, for an orderly end: others need not wait until it has run out. The node serves nothing any more when it calls this, and Close follows. Resign returns when the
// lease has ended, or ctx.
func (m *Member) Resign(ctx context.Context) {
	select {
	case m.resign <- struct{}{}:
	default: // once is enough
	}
	select {
	case <-m.resigned:
	case <-m.life.Done():
	case <-ctx.Done():
	}
}

// endLease does what Resign asks for. No renewal is under way then.
func (m *Member) endLease() {
	m.leasing.Lock()
	m.lease.Store(&Lease{From: m.Lease().From})
	m.leasing.Unlock()
	for l := m.State().Lease(m.node); l != nil && !l.Expired; l = m.State().Lease(m.node) {
		err := m.run(m.life, &meta.Command{Expire: &meta.Expire{Node: m.node, Revision: l.Revision}})
		m.opt.Logger.Debug("the lease was released", "err", err)
		if !errors.Is(err, meta.ErrConflict) {
			break
		}
		// A renewal was decided of which this node had not learned: the state has it now.
	}
	close(m.resigned)
}

// errStalled: Raft does not run on this node.
var errStalled = errors.New("cluster: the node is not participating in Raft")

// answered waits until the node's disks have answered what they had been asked. Without that the others would take note of a renewal, and wait longer for the end of a lease that is of no use to this node.
func (m *Member) answered() error {
	for began := time.Now(); ; {
		e := m.engine.Load()
		if e == nil {
			return errStalled
		}
		if max(e.disk.busy(), m.opt.Stalled()) <= time.Since(began) {
			return nil
		}
		select {
		case <-time.After(m.opt.Heartbeat / 100):
		case <-m.life.Done():
			return m.life.Err()
		}
	}
}

// leaseLength returns the lease that the site's disks need now.
func (m *Member) leaseLength() time.Duration { return m.leasePace().Lease(m.opt.Lease) }

// renewSoon makes keepLease renew without waiting for its timer.
func (m *Member) renewSoon() {
	select {
	case m.renew <- struct{}{}:
	default:
	}
}

// hasSurplus reports whether the lease is far longer than the pace requires, which would delay a failover.
func (m *Member) hasSurplus() bool { return m.Lease().remaining(time.Now()) > 2*m.leaseLength() }

func (m *Member) renewLease() error {
	if err := m.answered(); err != nil {
		return err
	}
	length := m.leaseLength()
	if _, led := m.leader(); !led && max(length, m.Lease().Length) > m.opt.Lease {
		return ErrUnavailable // a slow election would use up the lease, which counts from now
	}
	// On a busy log a renewal can take longer than a commit, and giving it up would forfeit its lease.
	ctx, cancel := m.withPacedTimeout(m.life, m.opt.Lease, leaseSyncs)
	defer cancel()
	s, id, l := m.State(), m.identity(), Lease{From: time.Now(), Length: length}
	// The leader counts only the newest renewal, and this node may never hear that it was decided.
	m.shortenTo(l)
	// An entry that adds a peer takes effect when the identity file has it too.
	r := &meta.Renew{Length: l.Length, Journal: m.opt.Journal, Applied: min(s.Index, id.Index)}
	if len(id.Chain) > 0 {
		r.Issuer = identity.Fingerprint(id.Chain[len(id.Chain)-1])
	}
	if was := s.Lease(m.node); was != nil {
		r.Revision = was.Revision
	}
	if err := m.run(ctx, &meta.Command{Renew: r}); err != nil {
		return err
	}
	m.leasing.Lock()
	defer m.leasing.Unlock()
	m.prolongLocked(l)
	m.tolerated.Store(&Lease{From: l.From, Length: max(grace(l.Length), m.opt.slowNodeTimeout())})
	if l.Length >= 2*m.opt.Lease {
		m.slowLog.Do(func() {
			m.opt.Logger.Warn("disk syncs are slow, so leases and failovers take longer", "sync", (l.Length / leaseSyncs).Round(time.Millisecond), "lease", l.Length.Round(time.Second))
		})
	}
	return nil
}

// shortenTo makes the node's lease end no later than l. It keeps the lease's start, so that a lease
// that has ended by the wall clock stays ended.
func (m *Member) shortenTo(l Lease) {
	m.leasing.Lock()
	defer m.leasing.Unlock()
	held := m.Lease()
	if surplus := held.remaining(l.From) - l.Length; surplus > 0 {
		m.lease.Store(&Lease{From: held.From, Length: held.Length - surplus})
	}
}

// prolongLocked replaces the node's lease, unless that lasts longer.
func (m *Member) prolongLocked(l Lease) {
	now, held := time.Now(), m.Lease()
	if l.remaining(now) < held.remaining(now) {
		return
	}
	m.lease.Store(&l)
	m.noteRenewal(now, held)
}

func (m *Member) wantsWitness(s *meta.State) bool {
	return m.opt.Witness && s.Level >= meta.LevelFormat5 && !s.IsLastServer(m.node)
}

// describe brings the node's record up to date with its options.
func (m *Member) describe() error {
	ctx, cancel := m.WithCommitTimeout(m.life, m.opt.Lease)
	defer cancel()
	err := m.updateWith(ctx, func(s *meta.State) error {
		was := s.Node(m.node)
		if was == nil {
			return ErrNoMember
		}
		n := *was
		n.Address, n.Zone, n.Portals, n.Knows = m.opt.Advertise, m.opt.Zone, m.opt.Portals, meta.SupportedLevel()
		n.Witness = m.wantsWitness(s)
		meta.Put(&s.Nodes, &n)
		return nil
	}, func(s, next *meta.State) (*meta.Update, error) {
		u, err := s.Diff(next)
		if err == nil && next.IsWitness(m.node) && !s.IsWitness(m.node) {
			guardOtherNodes(u, s, m.node) // the last two servers must not both become witnesses
		}
		return u, err
	})
	if err != nil && !errors.Is(err, context.Canceled) {
		m.opt.Logger.Warn("cannot record this node's details in the cluster", "err", err)
	}
	return err
}
