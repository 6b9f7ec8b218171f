package cluster

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cluster/meta"
)

// viewOf describes each node by letters: v voter, d draining, j joining, o offline, b behind the
// Raft configuration. The first node leads.
func viewOf(nodes string) *view {
	v := &view{State: new(meta.State), leader: nodeID(0), committedServers: committedServers{index: 10}}
	for i, flags := range strings.Fields(nodes) {
		has := func(flag string) bool { return strings.Contains(flags, flag) }
		n := &meta.Node{ID: nodeID(i), Server: uuid.UUID{0: 's', 15: byte(i)}, Address: fmt.Sprint("n", i), State: meta.Up}
		l := &meta.Lease{Node: n.ID, Expired: has("o"), Applied: v.index}
		server := raft.Server{ID: raft.ServerID(n.Server.String()), Address: raft.ServerAddress(n.ID.String()), Suffrage: raft.Nonvoter}
		if has("v") {
			server.Suffrage = raft.Voter
		}
		if has("d") {
			n.State = meta.Draining
		}
		if has("j") {
			n.State = meta.Joining
		}
		if has("b") {
			l.Applied--
		}
		meta.Put(&v.Nodes, n)
		meta.Put(&v.Leases, l)
		v.servers = append(v.servers, server)
	}
	return v
}

// withVolume adds a volume that is placed on the first nodes, and in sync on the first of those.
func (v *view) withVolume(placed, synced int) *view {
	x := &meta.Volume{ID: uuid.New()}
	c := &meta.Configuration{Volume: x.ID, Owner: nodeID(0)}
	for i := range placed {
		x.Placement = append(x.Placement, nodeID(i))
		if i < synced {
			c.InSync, c.Replicas = append(c.InSync, meta.Member{Node: nodeID(i)}), append(c.Replicas, nodeID(i))
		}
	}
	meta.Put(&v.Volumes, x)
	meta.Put(&v.Configurations, c)
	return v
}

// The last node is the one that joins or drains.
func TestPending(t *testing.T) {
	join, drain := (*view).joinPending, (*view).drainPending
	for _, c := range []struct {
		name    string
		pending func(*view, uuid.UUID) string
		view    *view
		want    string
	}{
		{"first", join, viewOf("v").withVolume(1, 1), ""},
		{"not caught up", join, viewOf("v j"), "catching up"},
		{"second", join, viewOf("v -").withVolume(2, 2), ""},
		{"third without a vote", join, viewOf("v v -"), "not assigned"},
		{"a voter does not know the third", join, viewOf("v vb v"), "n1 has not confirmed"},
		{"not placed yet", join, viewOf("v v v").withVolume(2, 2), "in sync on this node: 1"},
		{"not in sync yet", join, viewOf("v v v").withVolume(3, 2), "in sync on this node: 1"},
		{"third", join, viewOf("v v v").withVolume(3, 3), ""},
		{"fourth", join, viewOf("v v v -").withVolume(3, 3), ""},
		{"replacement for a dead voter", join, viewOf("v v vob -"), "not assigned"},
		{"lost node that rejoins", join, viewOf("v d").withVolume(1, 1), ""},

		{"due a replica", drain, viewOf("v v vd").withVolume(3, 2), "volumes still on it: 1"},
		{"one of three", drain, viewOf("v v vd").withVolume(2, 2), ""},
		{"the voter of two", drain, viewOf("- vd"), "no quorum"},
		{"while both vote", drain, viewOf("v vd"), "no quorum"},
		{"after its vote has moved", drain, viewOf("v d"), ""},
		{"two of three", drain, viewOf("v vd vd"), "no quorum"},
		{"another voter is offline", drain, viewOf("v vo vd"), "no quorum"},
		{"the only node", drain, viewOf("vd"), ""},
	} {
		got := c.pending(c.view, nodeID(len(c.view.Nodes)-1))
		if !strings.Contains(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestOfflineVoterIsDemotedFirst(t *testing.T) {
	v := viewOf("v vd vdo")
	how, x := membership(v.servers, v.State, v.leader, func(id uuid.UUID) fitness { return fitness{healthy: v.online(id)} })
	if how != demote || x != v.servers[2] {
		t.Errorf("%v %v", how, x)
	}
}

func TestAnyTwoRestartAfterTheThirdJoin(t *testing.T) {
	for absent := range 3 {
		t.Run(fmt.Sprint("without ", absent), func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T) {
				f := newFarm(t)
				for i := range 3 {
					n := f.add()
					if i == 0 {
						f.must(Init(n.opt, uuid.Nil))
						n.start()
					} else {
						n.join(f.nodes[0])
					}
					f.until("the join is complete", func() bool { return n.member.JoinPending() == "" })
				}
				for _, n := range f.nodes {
					n.stop()
				}
				two := without(f.nodes, f.nodes[absent])
				for _, n := range two {
					n.start()
				}
				f.must(two[0].set("a", "1"))
			})
		})
	}
}

func TestDrainedNodesCanBeSwitchedOff(t *testing.T) {
	for _, nodes := range []int{2, 3} {
		t.Run(fmt.Sprint(nodes, " nodes"), func(t *testing.T) {
			inSimulatedTime(t, func(t *testing.T) {
				f := founded(t, nodes)
				drained, last := f.nodes[:nodes-1], f.nodes[nodes-1]
				for _, n := range drained {
					f.must(n.member.Drain(f.ctx, n.member.ID(), true))
					f.until("the drain is complete", func() bool { return n.member.DrainPending(n.member.ID()) == "" })
				}
				for _, n := range drained {
					n.stop()
				}
				f.must(last.set("a", "1"))
			})
		})
	}
}

func TestDrainLeavesNoMajorityToAFailedNode(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		leader := f.leader(f.nodes...)
		others := slices.DeleteFunc(slices.Clone(f.nodes), func(n *node) bool { return n == leader })
		f.must(leader.member.Drain(f.ctx, leader.member.ID(), true))
		others[0].stop()
		f.must(leader.member.Drain(f.ctx, others[1].member.ID(), true))
		time.Sleep(40 * heartbeat)
		f.must(others[1].set("a", "1"))
	})
}

func TestReleaseVote(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		f := founded(t, 3)
		a, b, c := f.nodes[0], f.nodes[1], f.nodes[2]
		c.stop()
		f.until("the lease expires", func() bool { return a.member.State().Lease(c.member.ID()).Expired })
		f.until("a refusal", func() bool {
			ctx, cancel := context.WithTimeout(f.ctx, 8*heartbeat)
			defer cancel()
			err := a.member.ReleaseVote(ctx, b.member.ID())
			if err == nil {
				t.Fatal("a voter can go although the only other one is offline")
			}
			if !errors.Is(err, meta.ErrRefused) { // the machine is busy
				f.must(a.member.Drain(f.ctx, b.member.ID(), false))
			}
			return errors.Is(err, meta.ErrRefused)
		})
		if state := a.member.State().Node(b.member.ID()).State; state != meta.Up {
			t.Errorf("the node is %s after the refusal", state)
		}
		f.must(a.member.ReleaseVote(f.ctx, c.member.ID()))
		f.must(a.member.Remove(f.ctx, c.member.ID()))
		f.settled(a, b)

		// The only voter of two is removed, and switched off at once.
		voter := f.leader(a, b)
		other := without([]*node{a, b}, voter)[0]
		f.must(other.member.ReleaseVote(f.ctx, voter.member.ID()))
		f.must(other.member.Remove(f.ctx, voter.member.ID()))
		voter.stop()
		f.must(other.set("a", "1"))
	})
}
