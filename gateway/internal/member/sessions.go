package member

import (
	"context"
	"time"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/iser/iscsi"
)

// sessionPoll is how often a node of a cluster looks whether initiators wait for it that others could serve.
const sessionPoll = 200 * time.Millisecond

// watchSessions ends sessions that others can serve and this node cannot, nor tell their initiators so: all when the cluster goes on without it; and when it has no lease any more, those whose commands the journal's device
// holds. With commands that other nodes have forwarded it ends the connection, and they tell.
func (m *Member) watchSessions(server *iscsi.Server) {
	ended := make(map[uint16]bool)
	m.term.Tick(sessionPoll, func(ctx context.Context) {
		stalled, expelled := m.opt.Engine.JournalStalled(), m.Expelled()
		why := "the journal device is unresponsive or full"
		switch {
		case expelled:
			why = "this node is no longer a cluster member"
		case m.Raft.Status().Health == cluster.Failed && !m.leased(): // it will never learn of the next owner
			why = "this node's part in the cluster has failed"
		case stalled < time.Second || m.leased():
			clear(ended)
			return
		}
		if cut := m.executor.Cut(); cut > 0 {
			m.log.Warn("commands forwarded by other nodes were aborted: "+why, "nodes", cut, "for", stalled.Round(time.Millisecond))
		}
		for _, s := range server.Sessions() {
			if (s.Running > 0 || expelled) && !ended[s.TSIH] {
				ended[s.TSIH] = true
				m.log.Warn("a session was closed so that its initiator fails over: "+why, "initiator", s.Initiator, "target", s.Target, "for", stalled.Round(time.Millisecond))
				m.background.Go(func() { _ = server.Kick(ctx, s.TSIH) })
			}
		}
	})
}
