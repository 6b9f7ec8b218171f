package cluster

import (
	"net/http"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/backoff"
)

// A node whose Raft log has failed still answers its peers, so the leader would take it for slow and
// wait longer for its renewal than for that of a dead node. It therefore tells them that none will come.
// That only removes the extra wait, so the notice needs no log and may be lost.

// withdraw repeats the notice until the member is closed. Older releases refuse it.
func (m *Member) withdraw() {
	for {
		for _, p := range m.peers() {
			if p.ID != m.node {
				m.done.Go(func() { m.notify(p.ID, "/withdraw") })
			}
		}
		if backoff.Sleep(m.life, m.opt.Heartbeat) != nil {
			return
		}
	}
}

func (m *Member) hearWithdrawal(w http.ResponseWriter, r *http.Request) {
	m.withdrawals.Store(peer(r), time.Now())
	reply(w, struct{}{})
}

// withdrawn returns the peers that have just sent the notice.
func (m *Member) withdrawn() (nodes []uuid.UUID) {
	for node, heard := range m.withdrawals.Range {
		if time.Since(heard.(time.Time)) < 2*m.opt.Heartbeat {
			nodes = append(nodes, node.(uuid.UUID))
		}
	}
	return nodes
}
