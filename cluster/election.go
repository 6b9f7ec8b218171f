package cluster

import (
	"slices"
	"time"

	"github.com/hashicorp/raft"
)

// timeElections keeps Raft's timers in step with the failure detector and the pace.
func (e *engine) timeElections() {
	tick := time.NewTicker(e.m.opt.tick())
	defer tick.Stop()
	var contact time.Time
	for unheard := 0; ; unheard++ {
		select {
		case <-e.ctx.Done():
			return
		case <-tick.C:
		}
		if last := e.raft.LastContact(); !last.Equal(contact) {
			contact, unheard = last, 0
		}
		// Votes must be stored, so their timeout follows the pace. Heartbeats need no disk.
		heartbeat := e.m.opt.Heartbeat
		election := e.m.Pace().Commit(heartbeat)
		if e.electionDue(unheard) {
			// Raft checks for a lost leader at random times, up to two heartbeats apart. It also
			// checks whenever the timeout is lowered.
			e.setTimeouts(heartbeat-1, election)
		}
		e.setTimeouts(heartbeat, election)
	}
}

// electionDue reports whether a follower should give up a leader that it has not heard for so many
// ticks. Voters take turns half a heartbeat apart, so that they do not split the vote.
func (e *engine) electionDue(unheard int) bool {
	leader, led := e.m.leader()
	if !led || leader == e.m.node || unheard < ticksPerHeartbeat {
		return false
	}
	candidates := slices.DeleteFunc(slices.Clone(e.m.servers()), func(s raft.Server) bool {
		return s.Suffrage != raft.Voter || nodeOf(s) == leader
	})
	turn := slices.IndexFunc(candidates, func(s raft.Server) bool { return nodeOf(s) == e.m.node })
	return turn >= 0 && unheard >= ticksPerHeartbeat+turn*ticksPerHeartbeat/2
}

func (e *engine) setTimeouts(heartbeat, election time.Duration) {
	c := e.raft.ReloadableConfig()
	if c.HeartbeatTimeout == heartbeat && c.ElectionTimeout == election {
		return
	}
	c.HeartbeatTimeout, c.ElectionTimeout = heartbeat, election
	if err := e.raft.ReloadConfig(c); err != nil {
		e.m.opt.Logger.Error("cannot change the election timeout", "err", err)
	}
}
