package initiator

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// Pings of a Multipath if the options don't say: a path that is silent is given up in 3 to 4 s, before a cluster has another owner. A path that was only slow costs a login.
const (
	multipathPing        = time.Second
	multipathPingTimeout = 2 * time.Second
)

// multipathRelearn is how often a search asks a node for the target's portals again. The unit may
// be served by a node that has only just joined.
const multipathRelearn = time.Second

// Multipath is a logical unit that several portals lead to, of which those of one portal group can use it at a time: the owner's. Its commands go there, and follow the unit when it moves. They are
// repeated until ctx ends: elsewhere when a path says that it is in standby or unavailable, or its connection breaks; on the same path, after a pause, while it is in transition. COMPARE AND WRITE and
// PERSISTENT RESERVE OUT are not: a repetition would answer something else than the first time, so they end with the path's error, and their outcome is unknown.
//
// A write whose connection broke may have taken effect, or still take effect. It never does so after its repetition, and thus never replaces something newer, as long as a target does two things, which
// isergate does:
//   - All logins are those of one initiator port (name and ISID), one session at a time. A login that finds an older session of the port at the same portal group is answered when all commands of the older one have ended
//     (session reinstatement, RFC 7143, 6.3.5). So at a node that lives nothing is left of the old connection.
//   - A portal group accepts commands only when the one before can change nothing any more: a new owner serves in a new epoch, which fences the older ones. Nodes that would forward commands to
//     the owner do not do that for who says FollowsOwner.
type Multipath struct {
	*LUN
	o    Options
	life context.Context // ends with Close
	end  context.CancelFunc
	wg   sync.WaitGroup

	mu     sync.Mutex       // guards what follows
	groups map[int][]string // portals by the tag of their group, all that were ever listed
	s      *Session         // in use, or used last
	found  chan struct{}    // closed when there is another one; nil unless it is looked for
}

// DialMultipath logs in at o.Portal, or at the first of the others that lets it in, asks there for all portals of the target, and opens the unit where it is served.
func DialMultipath(ctx context.Context, o Options, number uint16, others ...string) (*Multipath, error) {
	if o.PingInterval == 0 {
		o.PingInterval = multipathPing
	}
	if o.PingTimeout == 0 {
		o.PingTimeout = multipathPingTimeout
	}
	o.followsOwner = true
	o.EnsureDefaults()
	var errs []error
	for _, portal := range append([]string{o.Portal}, others...) {
		o.Portal = portal
		s, err := Dial(ctx, o)
		if err != nil {
			errs = append(errs, fmt.Errorf("%s: %w", portal, err))
			continue
		}
		m := &Multipath{LUN: &LUN{number: number}, o: o, groups: make(map[int][]string), s: s}
		m.paths = m
		m.life, m.end = context.WithCancel(context.Background())
		m.learn(ctx, s)
		if err := m.open(ctx); err != nil {
			m.Close()
			return nil, err
		}
		return m, nil
	}
	return nil, errors.Join(errs...)
}

// Open logs in, opens a unit, and returns what closes both. If portals of several groups lead to the unit, as in a cluster, it is a Multipath's.
func Open(ctx context.Context, o Options, number uint16) (l *LUN, closeUnit func(), err error) {
	s, err := Dial(ctx, o)
	if err != nil {
		return nil, nil, err
	}
	portals := s.portals(ctx, number)
	if slices.ContainsFunc(portals, func(p Portal) bool { return p.PortalGroup != portals[0].PortalGroup }) {
		s.Close()
		m, err := DialMultipath(ctx, o, number)
		if err != nil {
			return nil, nil, err
		}
		return m.LUN, m.Close, nil
	}
	if l, err = s.OpenLUN(ctx, number); err != nil {
		s.Close()
		return nil, nil, err
	}
	return l, func() { s.Close() }, nil
}

// Portal returns the portal that the unit's commands go to, or went to last. After a redirect or a
// change of path it differs from Options.Portal.
func (l *LUN) Portal() string { return l.Session().o.Portal }

// portals returns the session's portal and all others of its target.
func (s *Session) portals(ctx context.Context, number uint16) []Portal {
	all := []Portal{{Address: s.o.address(), PortalGroup: s.Parameters().PortalGroup}}
	const tpgs = 0x30
	inquiry, err := (&LUN{s: s, number: number}).Inquiry(ctx)
	if err != nil || len(inquiry) < 6 || inquiry[5]&tpgs == 0 { // such targets may not know SendTargets here, and close the connection
		return all
	}
	if targets, err := s.SendTargets(ctx, ""); err == nil && len(targets) == 1 {
		all = append(all, targets[0].Portals...)
	}
	return all
}

// Close logs out. Commands outstanding end with ErrConnection or ErrClosed.
func (m *Multipath) Close() {
	m.mu.Lock()
	m.end()
	s := m.s
	m.mu.Unlock()
	s.Close()
	m.wg.Wait()
}

// learn asks a session for the portals of its target. A node that was just started may not know the others yet: none is forgotten.
func (m *Multipath) learn(ctx context.Context, s *Session) {
	ctx, cancel := context.WithTimeout(ctx, m.o.LoginTimeout)
	defer cancel()
	portals := s.portals(ctx, m.number)
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range portals {
		if have := m.groups[p.PortalGroup]; !slices.Contains(have, p.Address) {
			m.groups[p.PortalGroup] = append(have[:len(have):len(have)], p.Address)
		}
	}
}

// once reports whether a command may be executed only once.
func once(cdb []byte) bool { return cdb[0] == 0x89 || cdb[0] == 0x5f }

// do is LUN.Do.
func (m *Multipath) do(ctx context.Context, cdb, out, in []byte) (Response, error) {
	for pause := backoff.New(firstBackoff, maxBackoff); ; {
		s, err := m.session(ctx)
		if err != nil {
			return Response{}, err
		}
		rsp, err := m.on(ctx, s, cdb, out, in)
		if err == nil || ctx.Err() != nil {
			return rsp, err
		}
		var status *StatusError
		switch {
		case errors.Is(err, ErrConnection) || errors.Is(err, ErrClosed):
			m.leave(s)
		case !errors.As(err, &status) || status.Status != CheckCondition || status.Sense.Key != KeyNotReady || status.Sense.ASC != 0x04:
			return rsp, err
		case status.Sense.ASCQ == 0x0b || status.Sense.ASCQ == 0x0c: // standby, unavailable
			m.leave(s)
		case status.Sense.ASCQ == 0x0a: // in transition
			if e := pause.Wait(ctx); e != nil {
				return rsp, fmt.Errorf("%w: %w", err, e)
			}
		default:
			return rsp, err
		}
		if once(cdb) {
			return rsp, err
		}
	}
}

// session returns the session in use, and waits until there is one.
func (m *Multipath) session(ctx context.Context) (*Session, error) {
	for {
		m.mu.Lock()
		s, found := m.s, m.found
		m.mu.Unlock()
		if m.life.Err() != nil {
			return nil, ErrClosed
		}
		if found == nil {
			return s, nil
		}
		select {
		case <-found:
		case <-ctx.Done():
			return nil, ctx.Err()
		case <-m.life.Done():
		}
	}
}

// leave looks for another session than s, unless that was done.
func (m *Multipath) leave(s *Session) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.s != s || m.found != nil || m.life.Err() != nil {
		return
	}
	m.found = make(chan struct{})
	m.wg.Go(func() {
		s.Kill()
		m.search()
	})
}

// search tries all portal groups at once until one has the unit. That includes the groups that it
// learns of meanwhile.
func (m *Multipath) search() {
	ctx, stop := context.WithCancel(m.life)
	defer stop()
	var wg sync.WaitGroup
	defer wg.Wait()
	try := func(group int) {
		s := m.seek(ctx, group)
		if s == nil {
			return
		}
		m.mu.Lock()
		first := ctx.Err() == nil
		if first {
			close(m.found)
			m.s, m.found = s, nil
			stop()
		}
		m.mu.Unlock()
		if !first {
			s.Kill()
		}
	}
	for tried := map[int]bool{}; ; {
		m.mu.Lock()
		for _, group := range slices.Sorted(maps.Keys(m.groups)) {
			if !tried[group] {
				tried[group] = true
				wg.Go(func() { try(group) })
			}
		}
		m.mu.Unlock()
		if backoff.Sleep(ctx, maxBackoff) != nil {
			return
		}
	}
}

// seek logs in at the portals of a group in turn, until the unit can be used there. It returns nil
// when ctx ends.
func (m *Multipath) seek(ctx context.Context, group int) *Session {
	pause := backoff.New(firstBackoff, maxBackoff)
	for i := 0; ctx.Err() == nil; i++ {
		m.mu.Lock()
		o, portals := m.o, m.groups[group]
		m.mu.Unlock()
		o.Portal = portals[i%len(portals)]
		if s, err := Dial(ctx, o); err == nil {
			unit := &LUN{s: s, number: m.number}
			for learned := (time.Time{}); s.Err() == nil && ctx.Err() == nil; {
				if time.Since(learned) >= multipathRelearn {
					m.learn(ctx, s)
					learned = time.Now()
				}
				if unit.TestUnitReady(ctx) == nil {
					return s
				}
				_ = pause.Wait(ctx) // the loop sees its end
			}
			s.Kill()
		}
		_ = pause.Wait(ctx)
	}
	return nil
}
