package cluster

import (
	"bufio"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/identity"
)

// announcement is what a node without a leader tells its peers. Older versions send only the address.
type announcement struct {
	node     uuid.UUID
	address  string
	process  string // see Member.process
	logIndex uint64 // of the last entry in its Raft log
}

// peersReply is the answer. Older versions send only known.
type peersReply struct {
	known
	from uuid.UUID // set by the receiver; a peer may have several addresses

	Dialed    []identity.Peer `json:"dialed"`          // Peers, with the moves that are not recorded yet
	Objection string          `json:"objection"`       // why the address was not accepted
	Applied   uint64          `json:"applied"`         // meta.Lease.Applied of the announcing node
	Awaits    uuid.UUID       `json:"awaits,omitzero"` // see Member.awaitedNonvoter
}

// askAround exchanges addresses with every peer. It runs while no leader is known: a node that was
// down may have stale addresses, and a leader cannot reach a node that has moved. It reports whether
// a peer dials this node at its address, and why one refuses to.
func (m *Member) askAround(timeout time.Duration) (accepted bool, objection string, err error) {
	m.asking.Lock()
	defer m.asking.Unlock()
	peers := slices.DeleteFunc(m.peers(), func(p identity.Peer) bool { return p.ID == m.node })
	addresses := slices.Concat(m.opt.Peers, m.hints)
	for _, p := range peers {
		addresses = append(addresses, p.Address)
	}
	slices.Sort(addresses)
	addresses = slices.Compact(addresses)
	replies, errs := m.announce(addresses, timeout)

	var unreachable []string
	answered, refused := false, false
	m.hints = nil
	awaited := map[uuid.UUID]uuid.UUID{m.node: m.awaitedNonvoter()}
	for i, r := range replies {
		if errs[i] != nil {
			recorded := slices.ContainsFunc(peers, func(p identity.Peer) bool { return p.Address == addresses[i] })
			refused = refused || recorded && rejectsMembership(errs[i])
			if recorded || !errors.Is(errs[i], errOtherNode) { // Options.Peers may include this node
				unreachable = append(unreachable, fmt.Sprintf("%s (%v)", addresses[i], rootCause(errs[i])))
			}
			continue
		}
		answered, awaited[r.from] = true, r.Awaits
		if m.soleVoter() && r.Objection == "" && outdatedLog(m.logIndex(), r.Applied) { // it needs no vote, so it cannot abstain
			r.Objection = "the node at " + addresses[i] + ` has newer cluster state; if that node has no quorum, see "isergate cluster recover --help"`
		}
		if r.Objection != "" && outdatedLog(m.logIndex(), r.Applied) {
			m.refuseCopy(r.Objection)
			return false, r.Objection, nil
		}
		if r.Dialed == nil {
			r.Dialed = r.Peers
		}
		for _, p := range r.Dialed {
			if p.ID != m.node {
				m.hints = append(m.hints, p.Address)
			}
		}
		if r.Objection != "" {
			objection = r.Objection
		}
		accepted = accepted || addressOf(r.Dialed, m.node) == m.opt.Advertise
		if err := m.learn(r.known); err != nil {
			return false, "", err
		}
	}
	m.noteDeadlock(slices.Collect(maps.Values(awaited)))
	m.reportUnreachable(strings.Join(unreachable, ", "))
	if refused = refused && !answered && !m.soleVoter(); refused && !m.refused.Swap(true) {
		m.opt.Logger.Error("peers reject this node: it was removed from the cluster, or the cluster was recovered without it")
	} else if answered {
		m.refused.Store(false)
	}
	return accepted, objection, nil
}

// announce tells whichever peers listen at the addresses where this node is.
func (m *Member) announce(addresses []string, timeout time.Duration) ([]peersReply, []error) {
	ctx, cancel := context.WithTimeout(m.life, timeout)
	defer cancel()
	path := fmt.Sprintf("/peers?process=%s&log=%d", m.process, m.logIndex())
	replies, errs := make([]peersReply, len(addresses)), make([]error, len(addresses))
	var asked sync.WaitGroup
	for i, address := range addresses {
		asked.Go(func() {
			r, err := m.postAt(ctx, address, path, m.opt.Advertise, func(found uuid.UUID) bool {
				replies[i].from = found
				return found != m.node
			})
			if err == nil && (r.status != http.StatusOK || json.Unmarshal(r.body, &replies[i]) != nil) {
				err = fmt.Errorf("invalid response with status %d", r.status)
			}
			errs[i] = err
		})
	}
	asked.Wait()
	return replies, errs
}

// logIndex returns the index of the last entry in this node's Raft log.
func (m *Member) logIndex() uint64 {
	index := m.newestState().Index
	if m.atStart != nil {
		index = max(index, m.atStart.Index)
	}
	if e := m.engine.Load(); e != nil {
		index = max(index, e.raft.LastIndex())
	}
	return index
}

var errOtherNode = errors.New("another node listens there")

type response struct {
	status int
	body   []byte
}

// postAt sends a request to the node that listens at an address, if want approves of it.
func (m *Member) postAt(ctx context.Context, address, path, body string, want func(uuid.UUID) bool) (response, error) {
	c, err := m.calls.DialAddress(ctx, address)
	if err != nil {
		return response{}, err
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { _ = c.SetDeadline(time.Now()) })()
	if !want(c.Peer) {
		return response{}, errOtherNode
	}
	request, err := http.NewRequest(http.MethodPost, "http://"+c.Peer.String()+path, strings.NewReader(body))
	if err != nil {
		return response{}, err
	}
	_ = request.Write(c) // the read reports a failure too, and a TLS alert with the reason
	r, err := http.ReadResponse(bufio.NewReader(c), request)
	if err != nil {
		return response{}, err
	}
	defer r.Body.Close()
	text, err := io.ReadAll(io.LimitReader(r.Body, 16<<20))
	return response{r.StatusCode, text}, err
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

type joinedError interface{ Unwrap() []error }

// rootCause returns the innermost error; of joined errors it follows the last.
func rootCause(err error) error {
	for {
		inner := errors.Unwrap(err)
		if joined, ok := err.(joinedError); ok {
			all := joined.Unwrap()
			inner = all[len(all)-1]
		}
		if inner == nil {
			return err
		}
		err = inner
	}
}
