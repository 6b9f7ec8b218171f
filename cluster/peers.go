package cluster

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/isergate/isergate/cluster/identity"
)

// askAround exchanges addresses with every peer. It runs while no leader is known: a node that was
// down may have stale addresses, and a leader cannot reach a node that has moved.
func (m *Member) askAround() error {
	ctx, cancel := context.WithTimeout(m.life, 4*m.opt.Heartbeat)
	defer cancel()
	peers := slices.DeleteFunc(slices.Clone(m.identity().Peers), func(p identity.Peer) bool { return p.ID == m.node })
	answers, errs := make([]known, len(peers)), make([]error, len(peers))
	var asked sync.WaitGroup
	for i, p := range peers {
		asked.Go(func() { errs[i] = m.post(ctx, p.ID, "/peers", []byte(m.opt.Advertise), &answers[i]) })
	}
	asked.Wait()

	var unreachable []string
	answered, refused := false, false
	for i, p := range peers {
		if errs[i] != nil {
			refused = refused || rejectsMembership(errs[i])
			unreachable = append(unreachable, fmt.Sprintf("%s (%v)", p.Address, rootCause(errs[i])))
		} else if len(answers[i].Peers) > 0 {
			answered = true
			if err := m.learn(answers[i]); err != nil {
				return err
			}
		}
	}
	m.reportUnreachable(strings.Join(unreachable, ", "))
	if refused = refused && !answered; refused && !m.refused.Swap(true) {
		m.opt.Logger.Error("peers reject this node: it was removed from the cluster, or the cluster was recovered without it")
	} else if answered {
		m.refused.Store(false)
	}
	return nil
}

// rejectsMembership reports whether err is a TLS alert by which a peer rejects this node's
// certificate or group. An alert about the validity period points to a clock instead; crypto/tls
// exports no type to tell it by.
func rejectsMembership(err error) bool {
	var alert *net.OpError
	return errors.As(err, &alert) && alert.Op == "remote error" && alert.Err.Error() != "tls: expired certificate"
}

// reportUnreachable publishes the list for Status. It logs each change, and repeats once a minute.
func (m *Member) reportUnreachable(peers string) {
	was := m.unreachable.Swap(&peers)
	if peers != "" && m.life.Err() == nil && (was == nil || *was != peers || time.Since(m.peersLogged) > time.Minute) {
		m.peersLogged = time.Now()
		m.opt.Logger.Warn("no leader, and peers are unreachable: check that they run and that the addresses are routable", "tried", peers)
	}
}

// rootCause returns the innermost error; of joined errors it follows the last.
func rootCause(err error) error {
	for {
		inner := errors.Unwrap(err)
		if joined, ok := err.(interface{ Unwrap() []error }); ok {
			all := joined.Unwrap()
			inner = all[len(all)-1]
		}
		if inner == nil {
			return err
		}
		err = inner
	}
}
