package member

import (
	"context"
	"time"

	"github.com/isergate/isergate/cluster"
	"github.com/isergate/isergate/iser/iscsi"
)

// sessionPoll is how often a node of a cluster looks whether initiators wait for it that others could serve.
const sessionPoll = 200 * time.Millisecond

// watchSessions ends sessions that other nodes can serve, if this node cannot tell their initiators
// so. It ends all sessions when the node is no longer a member. While the journal's device holds
// commands, it ends their sessions once the node may be replaced, but not during a short lapse of
// its lease. For forwarded commands it ends the connection, and the forwarder tells the initiator.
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
		case stalled < time.Second || !m.Raft.MayBeReplaced():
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
