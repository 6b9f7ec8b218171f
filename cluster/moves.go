package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/identity"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/meta"
)

// This file tells a node that has moved from a copy of a node. Both have the same certificate.
// DESIGN.md has the rules, under "Addresses and copies".

// ErrCopy is the reason in the Status of a process that runs from a copy of a member's directory.
var ErrCopy = errors.New("this data directory is a copy of a cluster member")

// probeTimeout bounds the search for a node at its old address, while it waits for the answer.
const probeTimeout = 2 * time.Second

// move is a peer's new address. It overrides the recorded one until the peer, which needs quorum
// for that, has recorded it.
type move struct {
	from, to string
	accepted time.Time
}

// addressOf returns the address of a node, or "" if it is not among the peers.
func addressOf(peers []identity.Peer, node uuid.UUID) string {
	if i := slices.IndexFunc(peers, func(p identity.Peer) bool { return p.ID == node }); i >= 0 {
		return peers[i].Address
	}
	return ""
}

// peers returns all nodes, each with the address at which this node dials it.
func (m *Member) peers() []identity.Peer {
	m.mu.Lock()
	defer m.mu.Unlock()
	peers := slices.Clone(m.id.Peers)
	for i, p := range peers {
		if x, ok := m.moves[p.ID]; ok && x.from == p.Address {
			peers[i].Address = x.to
		}
	}
	return peers
}

// expireMoves drops moves that have had the time to be recorded. It is called while there is a leader.
func (m *Member) expireMoves() error {
	m.mu.Lock()
	before := len(m.moves)
	maps.DeleteFunc(m.moves, func(_ uuid.UUID, x move) bool { return time.Since(x.accepted) > 30*m.opt.Heartbeat })
	dropped := len(m.moves) < before
	m.mu.Unlock()
	if !dropped {
		return nil
	}
	return m.useIdentity()
}

// hearPeer answers a node that announces its address.
func (m *Member) hearPeer(w http.ResponseWriter, r *http.Request) {
	text, _ := io.ReadAll(http.MaxBytesReader(w, r.Body, 1024))
	a := announcement{node: peer(r), address: string(text), process: r.URL.Query().Get("process")}
	a.logIndex, _ = strconv.ParseUint(r.URL.Query().Get("log"), 10, 64) // older versions send none
	out := peersReply{Applied: m.appliedBy(a.node), Awaits: m.awaitedNonvoter()}
	if err := m.acceptAddress(r.Context(), a, out.Applied); err != nil {
		out.Objection = err.Error()
		m.moveLog.Do(func() {
			m.opt.Logger.Warn("a node's new address was refused", "peer", a.node, "address", a.address, "err", err)
		})
	}
	id := m.identity()
	out.known, out.Dialed = known{Index: id.Index, Roots: id.Roots, Peers: id.Peers}, m.peers()
	reply(w, out)
}

// newestState includes uncommitted entries after a start, when Raft applies none without quorum.
func (m *Member) newestState() *meta.State {
	s := m.State()
	if m.atStart != nil && m.atStart.State.Index > s.Index {
		return m.atStart.State
	}
	return s
}

// appliedBy returns the last entry that a node is known to have applied.
func (m *Member) appliedBy(node uuid.UUID) uint64 {
	if l := m.newestState().Lease(node); l != nil {
		return l.Applied
	}
	return 0
}

// outdatedLog reports whether a log ends before an entry that its node has applied. A node that
// has just joined again has an empty log, which contradicts nothing.
func outdatedLog(last, applied uint64) bool { return last != 0 && last < applied }

// acceptAddress makes this node dial the announced address, or returns why it does not.
func (m *Member) acceptAddress(ctx context.Context, a announcement, applied uint64) error {
	current := addressOf(m.peers(), a.node)
	if current == a.address && a.process == "" {
		return nil
	}
	process, running := m.processAt(ctx, a.node, current, probeTimeout)
	_, led := m.leader()
	lease := m.State().Lease(a.node)
	switch {
	case running && (process != a.process || process == ""):
		return fmt.Errorf("the member is running at %s", current)
	case current == a.address:
		return nil
	case outdatedLog(a.logIndex, applied):
		return fmt.Errorf("the member at %s has newer cluster state", current)
	case ctx.Err() != nil:
		return ctx.Err()
	case !running && led && lease != nil && !lease.Expired:
		return fmt.Errorf("the member at %s still holds its lease", current)
	}
	m.mu.Lock()
	m.moves[a.node] = move{addressOf(m.id.Peers, a.node), a.address, time.Now()}
	m.mu.Unlock()
	m.opt.Logger.Info("a node has moved", "peer", a.node, "from", current, "to", a.address)
	return m.useIdentity()
}

// tellProcess answers askProcess. A copy does not pass for the member.
func (m *Member) tellProcess(w http.ResponseWriter, r *http.Request) {
	end := m.logEnd()
	reply(w, processReply{Process: m.process, Copy: m.copied.Err() != nil, Applied: m.appliedBy(peer(r)), LogIndex: end.index, LogTerm: end.term})
}

type processReply struct {
	Process string `json:"process"`
	Copy    bool   `json:"copy"`
	// Older versions send none of these.
	Applied  uint64 `json:"applied"`   // meta.Lease.Applied of the asking node
	LogIndex uint64 `json:"log_index"` // of the last entry in the answering node's Raft log
	LogTerm  uint64 `json:"log_term"`  // of that entry
}

// processAt reports whether a node runs at an address, and which process it is. That is "" for an
// older version.
func (m *Member) processAt(ctx context.Context, node uuid.UUID, address string, timeout time.Duration) (process string, running bool) {
	p, running := m.askProcess(ctx, node, address, timeout)
	return p.Process, running
}

func (m *Member) askProcess(ctx context.Context, node uuid.UUID, address string, timeout time.Duration) (p processReply, running bool) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	r, err := m.postAt(ctx, address, "/process", "", func(found uuid.UUID) bool { return found == node })
	if err != nil {
		return p, false
	}
	if r.status == http.StatusOK && json.Unmarshal(r.body, &p) != nil {
		return processReply{}, false
	}
	return p, !p.Copy
}

// refuseCopy keeps this process out of the cluster until it ends.
func (m *Member) refuseCopy(why string) {
	if m.copied.Err() == nil {
		m.markCopied(fmt.Errorf("%w: %s", ErrCopy, why))
		m.opt.Logger.Error("this node stays out of the cluster", "err", context.Cause(m.copied))
	}
}

// soleVoter reports whether the node could elect itself when it was opened.
func (m *Member) soleVoter() bool {
	return m.atStart != nil && slices.Equal(m.atStart.Voters, []uuid.UUID{m.node})
}

// needsPeers reports whether peers must be asked before Raft starts. A sole voter could be the
// machine that the member has moved away from, and Raft would not stop it.
func (m *Member) needsPeers() bool {
	followed := m.soleVoter() && slices.ContainsFunc(m.atStart.State.Nodes, func(n *meta.Node) bool {
		return n.ID != m.node && n.Server != uuid.Nil
	})
	return followed || addressOf(m.identity().Peers, m.node) != m.opt.Advertise
}

// mayBeCopy reports whether Raft has to wait for confirmIdentity. A node that listens on its
// recorded address has shown that no other process does.
func (m *Member) mayBeCopy() bool {
	return m.atStart != nil && (m.needsPeers() || m.opt.Listen != m.opt.Advertise)
}

// confirmIdentity waits until this process may vote and lead as its node. It reports false if it
// is a copy, or the member is closed.
func (m *Member) confirmIdentity() bool {
	for ask := m.needsPeers(); ; {
		recorded := addressOf(m.identity().Peers, m.node)
		process, running := m.processAt(m.life, m.node, recorded, link.HandshakeTimeout)
		switch {
		case m.life.Err() != nil:
			return false
		case running && process != m.process:
			m.refuseCopy("the member is running at " + recorded)
			return false
		case !ask, running && !m.soleVoter(): // the recorded address still leads here
			return true
		}
		accepted, objection, err := m.askAround(link.HandshakeTimeout)
		switch {
		case m.copied.Err() != nil || m.life.Err() != nil:
			return false
		case err != nil:
		case objection != "":
			err = errors.New(objection)
		case accepted || m.soleVoter():
			return true
		default:
			err = errors.New("none is reachable; if all nodes have moved, start this one with --cluster-peers")
		}
		m.trouble.Store(&trouble{Moving, fmt.Errorf("waiting for the other nodes to accept the address %s: %w", m.opt.Advertise, err)})
		select {
		case <-m.life.Done():
			return false
		case <-time.After(m.opt.Heartbeat / 2):
		}
	}
}

// awaitVacancy returns once a node that wants to join again is not running elsewhere.
func (m *Member) awaitVacancy(ctx context.Context, node uuid.UUID) error {
	s := m.State()
	for began := s.Index; ; {
		switch l := s.Lease(node); {
		case l == nil || l.Expired:
			return nil
		case l.Applied > began:
			return meta.Refusal(fmt.Sprintf("cluster: refused: node %s is running at %s, so this is a copy of it: join with a new data directory", node, s.Node(node).Address), false)
		}
		var err error
		if s, err = m.Watch(ctx, s.Index); err != nil {
			return fmt.Errorf("%w: node %s still holds its lease", ErrUnavailable, node)
		}
	}
}
