package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cluster/meta"
)

// When disks turn slow, the current leases are too short for their own renewal. A node then
// extends its lease without the log: every node that could lead promises not to expire it yet.
// DESIGN.md explains why that is safe, under "Slow disks".

// extension asks for that promise.
type extension struct {
	Length time.Duration `json:"length_ns"`
	Asked  []uuid.UUID   `json:"asked"` // all nodes whose promise the sender waits for
}

// extensions is a member's state for both ends of the exchange.
type extensions struct {
	asking atomic.Bool

	mu       sync.Mutex
	promised map[uuid.UUID]time.Time // until when this node lets each lease stand
}

func (x *extensions) promisedUntil(node uuid.UUID) time.Time {
	x.mu.Lock()
	defer x.mu.Unlock()
	return x.promised[node]
}

// needsExtension reports whether slow disks delay the renewal of a lease that is about to end. If the
// node's own disk hangs, it asks for no more time than the leader gives a slow node anyway.
func (m *Member) needsExtension() bool {
	e, left := m.engine.Load(), m.Lease().Left(time.Now())
	if e == nil || left <= 0 || left > m.opt.Lease/2 {
		return false
	}
	journal := m.opt.Stalled() // one stalled write delays the renewal, even if the probes are fast
	slowest := max(m.commitPace(), Pace(m.pace.own().slowest()), Pace(journal))
	stalled, tolerated := max(e.disk.busy(), journal), m.Pace().Write(m.opt.slowNodeTimeout()-m.opt.Lease)
	return slowest.Lease(0) > m.opt.Lease && stalled <= tolerated
}

// extendLease asks all nodes for their promise. It changes nothing unless all give it in time.
func (m *Member) extendLease() error {
	l := Lease{From: time.Now(), Length: m.opt.Lease}
	x := extension{Length: l.Length}
	for _, s := range m.servers() {
		x.Asked = append(x.Asked, nodeOf(s))
	}
	body, err := json.Marshal(x)
	if err = errors.Join(err, m.promise(m.node, x)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(m.life, m.opt.Lease/2) // the lease ends by then
	defer cancel()
	var peers errgroup.Group
	for _, node := range x.Asked {
		if node != m.node {
			peers.Go(func() error { return m.post(ctx, node, "/extend", body, new(struct{})) })
		}
	}
	if err := peers.Wait(); err != nil {
		return err
	}
	m.leasing.Lock()
	defer m.leasing.Unlock()
	if !m.Lease().Holds(time.Now()) { // a leader may have proposed its expiry before promising
		return errors.New("the lease has ended")
	}
	m.prolongLocked(l)
	return nil
}

// promise keeps this node from expiring another one's lease for the length of an extension.
func (m *Member) promise(node uuid.UUID, x extension) error {
	servers := m.servers()
	unasked := func(s raft.Server) bool { return !slices.Contains(x.Asked, nodeOf(s)) }
	switch n := m.State().Node(node); {
	case x.Length <= 0 || x.Length > meta.MaxLease:
		return errors.New("invalid length")
	case n == nil || n.State == meta.Gone:
		return ErrNoMember
	case len(servers) == 0:
		return errStalled
	case slices.ContainsFunc(servers, unasked):
		return errors.New("the cluster has a node that was not asked")
	}
	m.extensions.mu.Lock()
	defer m.extensions.mu.Unlock()
	if until := time.Now().Add(grace(x.Length)); until.After(m.extensions.promised[node]) {
		m.extensions.promised[node] = until
	}
	return nil
}

func (m *Member) hearExtension(w http.ResponseWriter, r *http.Request) {
	var x extension
	err := json.NewDecoder(io.LimitReader(r.Body, 1<<20)).Decode(&x)
	if err == nil {
		err = m.promise(peer(r), x)
	}
	if err != nil {
		http.Error(w, "cannot extend the lease: "+err.Error(), http.StatusConflict)
		return
	}
	reply(w, struct{}{})
}
