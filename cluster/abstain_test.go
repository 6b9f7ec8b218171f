package cluster

import (
	"errors"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
)

func TestLogsAreRankedAsRaftDoes(t *testing.T) {
	for _, c := range []struct{ older, newer logEnd }{
		{logEnd{2, 10}, logEnd{2, 11}},
		{logEnd{2, 11}, logEnd{3, 10}},
		{logEnd{3, 10}, logEnd{0, 11}}, // an older release tells no term
	} {
		if !c.older.before(c.newer) || c.newer.before(c.older) || c.newer.before(c.newer) {
			t.Errorf("%v and %v are ranked wrongly", c.older, c.newer)
		}
	}
}

// setBack stops all nodes, and starts some of them from an earlier copy of their directories.
func (f *farm) setBack(nodes ...*node) {
	for _, n := range f.nodes {
		n.stop()
	}
	for _, n := range nodes {
		f.must(os.CopyFS(n.opt.Dir+".copy", os.DirFS(n.opt.Dir)))
	}
	for _, n := range f.nodes {
		n.start()
	}
	f.settled(f.nodes...)
	time.Sleep(20 * heartbeat)
	for _, n := range f.nodes {
		n.stop()
	}
	for _, n := range nodes {
		f.must(errors.Join(os.RemoveAll(n.opt.Dir), os.Rename(n.opt.Dir+".copy", n.opt.Dir)))
	}
	for _, n := range f.nodes {
		n.start()
	}
}

func TestOutdatedVotersNameTheNodeToRecoverFrom(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 4)
		servers := f.nodes[0].member.servers()
		newest := f.nodes[slices.IndexFunc(f.nodes, func(n *node) bool { return !isVoter(servers, n.member.ID()) })]
		voters := without(f.nodes, newest)

		f.setBack(voters[0]) // the other two elect a leader
		f.until("a leader", func() bool {
			s := voters[0].member.Status()
			f.must(s.Err)
			return s.Leader != uuid.Nil
		})
		f.settled(f.nodes...)

		f.setBack(voters...)
		time.Sleep(20 * heartbeat)
		for _, n := range f.nodes {
			s := n.member.Status()
			if s.Leader != uuid.Nil || !errors.Is(s.Err, ErrOutdatedVoters) || !strings.Contains(s.Err.Error(), newest.opt.Listen) {
				t.Errorf("node %d has the leader %s, and says: %v", n.n, s.Leader, s.Err)
			}
		}
	})
}
