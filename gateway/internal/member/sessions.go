package member

import (
	"context"
	"time"

	"github.com/isergate/isergate/iser/iscsi"
)

// sessionPoll is how often a node of a cluster looks whether initiators wait for it that others could serve.
const sessionPoll = 200 * time.Millisecond

// watchSessions ends sessions that others can serve and this node cannot, nor tell their initiators so: all when the cluster goes on without it; and when it has no lease any more, those whose commands the journal's device
// holds. With commands that other nodes have forwarded it ends the connection, and they tell.
func (m *Member) watchSessions(ctx context.Context, server *iscsi.Server) {
	tick := time.NewTicker(sessionPoll)
	defer tick.Stop()
	ended := make(map[uint16]bool)
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		stalled, expelled := m.opt.Engine.JournalStalled(), m.Expelled()
		why := "the journal's device does not answer"
		switch {
		case expelled:
			why = "this node is in no cluster any more"
		case stalled < time.Second || m.leased():
			clear(ended)
			continue
		}
		if cut := m.executor.Cut(); cut > 0 {
			m.log.Warn("other nodes do not wait any more for the commands that they have forwarded: "+why, "nodes", cut, "for", stalled.Round(time.Millisecond))
		}
		for _, s := range server.Sessions() {
			if (s.Running > 0 || expelled) && !ended[s.TSIH] {
				ended[s.TSIH] = true
				m.log.Warn("a session was ended, so that its initiator finds another node: "+why, "initiator", s.Initiator, "target", s.Target, "for", stalled.Round(time.Millisecond))
				m.background.Go(func() { _ = server.Kick(ctx, s.TSIH) })
			}
		}
	}
}
