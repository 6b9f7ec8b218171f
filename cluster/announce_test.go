package cluster

import (
	"fmt"
	"testing"
	"time"

	"github.com/hashicorp/raft"
)

// Without its timer, Raft tells a follower of a commit only along with a later entry.
func TestFollowerLearnsOfCommitAtOnce(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		f.nodes[2].stop() // no entry is committed before the follower has it
		rest := f.nodes[:2]
		for _, n := range rest {
			n.opt.commitTimeout = time.Hour
			n.restart()
		}
		tries := 0
		f.until("a follower has applied the last entry of its log", func() bool {
			if tries++; tries > 50 {
				t.Fatal("a follower learns of commits only with later entries")
			}
			follower := without(rest, f.leader(rest...))[0]
			if follower.set("x", fmt.Sprint(tries)) != nil {
				return false
			}
			return follower.raft().State() == raft.Follower && follower.member.State().Index == follower.raft().LastIndex()
		})
	})
}
