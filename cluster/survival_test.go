package cluster

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/internal/testtier"
)

// assignVoters runs membership to its end.
func assignVoters(t *testing.T, s *meta.State) *view {
	v := &view{State: s, leader: s.Nodes[0].ID}
	for _, n := range s.Nodes {
		v.servers = append(v.servers, raft.Server{ID: raft.ServerID(n.Server.String()), Address: raft.ServerAddress(n.ID.String()), Suffrage: raft.Nonvoter})
	}
	for range 2 * maxVoters {
		how, x := membership(v.servers, s, v.leader, func(uuid.UUID) fitness { return fitness{healthy: true, steady: true} })
		if how == none {
			return v
		}
		v.servers[slices.Index(v.servers, x)].Suffrage = raft.Voter
	}
	t.Fatal("the voters keep changing")
	return nil
}

// outlasts fails nodes in a copy of the cluster, runs takeovers and in-sync changes, and reports
// whether Raft has a quorum and whether every volume can commit.
func (w *country) outlasts(v *view, fails func(*meta.Node) bool) (quorum, served bool) {
	up, votes := func(id uuid.UUID) bool { return !fails(v.Node(id)) }, 0
	for _, x := range v.servers {
		if x.Suffrage == raft.Voter {
			votes += 1 - 2*first(up(uuid.MustParse(string(x.Address))))
		}
	}
	text, err := (&meta.Snapshot{State: v.State}).Encode()
	if err != nil {
		w.Fatal(err)
	}
	after := w.clockwork
	if after.machine, err = meta.Restore(bytes.NewReader(text)); err != nil {
		w.Fatal(err)
	}
	for _, l := range v.Leases {
		if !up(l.Node) {
			after.apply(&meta.Command{Expire: &meta.Expire{Node: l.Node, Revision: l.Revision}})
		}
	}
	if c := make(steward).lead(w.now, after.machine.State()); c != nil {
		after.apply(c)
	}
	for _, x := range v.Volumes {
		for {
			s := after.machine.State()
			c := s.Configuration(x.ID)
			if !s.IsWitness(c.Owner) && !slices.ContainsFunc(c.InSync, func(m meta.Member) bool { return !up(m.Node) }) {
				break
			}
			d := duty(s, c, up)
			if d == nil || !up(c.Owner) {
				return votes > 0, false
			}
			if d.By = c.Owner; after.apply(d).Err != nil {
				return votes > 0, false
			}
		}
	}
	return votes > 0, true
}

func (w *country) checkSurvival() {
	v := assignVoters(w.T, w.machine.State())
	stated := v.survival()
	for _, name := range slices.Concat(stated.Zones, stated.CriticalZones) {
		quorum, served := w.outlasts(v, func(n *meta.Node) bool { return n.Zone == name })
		if (quorum && served) != slices.Contains(stated.Zones, name) || quorum && !served {
			w.fail("without zone %s, quorum is %t and service is %t; stated: %+v", name, quorum, served, stated)
		}
	}
	for _, node := range v.Nodes {
		if quorum, served := w.outlasts(v, func(n *meta.Node) bool { return n == node }); !quorum || !served || stated.NodeFailures != 1 {
			w.fail("without node %s, quorum is %t and service is %t; stated: %+v", node.Name, quorum, served, stated)
		}
	}
}

// TestUnevenClusters grows clusters to between 3 and 16 nodes in uneven zones, under a steady but noisy load.
func TestUnevenClusters(t *testing.T) {
	testtier.SlowUnderRace(t)
	from, to := testtier.Seeds(t, 14, 14, 700)
	for seed := from; seed <= to; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			w := &country{clockwork: clockwork{T: t, Rand: rand.New(rand.NewPCG(seed, 2)), machine: meta.NewMachine()},
				seed: seed, now: time.Unix(0, 0), duties: make(steward), balance: balance{moves: 4, lost: 5 * time.Minute}}
			demands := map[uuid.UUID]VolumeUse{}
			step := func() {
				s := w.machine.State()
				warm := w.balance.successors(s)
				w.balance.reports = reported(s, func(c *meta.Configuration, node uuid.UUID) VolumeUse {
					switch d := demands[c.Volume]; node {
					case c.Owner:
						if s.IsWitness(node) {
							w.fail("a witness owns a volume")
						}
						return VolumeUse{Load: d.Load * (90 + w.Int64N(21)) / 100, HotBytes: d.HotBytes}
					case warm[c.Volume]:
						return VolumeUse{HotBytes: d.HotBytes, Warm: true}
					}
					return VolumeUse{}
				})
				w.step()
			}
			zones := []int{1, 2, 2, 3, 5}[w.IntN(5)]
			for n := range 3 + int(seed%14) {
				node := &meta.Node{ID: nodeID(n), Server: nodeID(n), Name: fmt.Sprint(n), Address: "a", State: meta.Up, Knows: meta.SupportedLevel(),
					Zone: fmt.Sprint(min(w.IntN(zones), w.IntN(zones+1))), Witness: n == 2 && w.IntN(3) == 0}
				w.update(func(s *meta.State) { meta.Put(&s.Nodes, node) })
				step()
				for range 1 + w.IntN(3) {
					v := &meta.Volume{ID: uuid.UUID{0: 'v', 15: byte(len(demands))}, Name: fmt.Sprint(len(demands)), Policy: cache.DefaultPolicy, FirstEpoch: 1}
					if err := begin(w.machine.State(), v, nodeID(w.IntN(3)), nil); err != nil {
						t.Fatal(err)
					}
					demands[v.ID] = VolumeUse{Load: w.Int64N(2) << w.IntN(16), HotBytes: 1 << (18 + w.IntN(12))}
					w.update(func(s *meta.State) { meta.Put(&s.Volumes, v) })
				}
			}
			for began := w.now; w.now.Sub(began) < time.Minute*5 || w.now.Sub(w.moved) < 3*w.balance.lost; step() {
				if w.now.Sub(began) > 3*time.Hour {
					w.fail("volumes are still moved")
				}
			}
			if s := w.machine.State(); len(w.balance.planned) > 0 || s.Redundancy() != (meta.Redundancy{Volumes: len(demands)}) {
				w.fail("at rest, %v is planned, with %+v", w.balance.planned, s.Redundancy())
			}
			w.checkSurvival()
		})
	}
}
