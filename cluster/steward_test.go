package cluster

import (
	"context"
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

func nodeID(n int) uuid.UUID { return uuid.UUID{0: 'n', 15: byte(n + 1)} }

// clockwork is a cluster without network, disk and real time: commands arrive late or never, states are seen late, clocks go at different speeds, and leaders
// change.
type clockwork struct {
	*testing.T
	*rand.Rand
	machine *meta.Machine
	ids     int
	mail    []letter
	nodes   [3]clockworkNode
}

type letter struct {
	at time.Duration
	c  *meta.Command
	to func(meta.Outcome)
}

type clockworkNode struct {
	speed  float64
	view   *meta.State
	away   time.Duration // until then nothing reaches it, or comes from it
	asked  time.Time
	lease  Lease
	answer func() // what a renewal has brought, once the view has got there
	needs  uint64
	gave   uint64 // epoch in which it does not serve any more
	duties steward
	stored map[uint64]time.Time // when entries were written to its log, as far as it knows that
}

// lead has a leader take in a state, of which it has not seen before what is new.
func (w steward) lead(now time.Time, s *meta.State) *meta.Command {
	w.see(now, s, func(uint64) time.Time { return time.Time{} })
	return w.look(now, s, true, new(usage))
}

// delay is how long a command is on its way: some arrive at once.
func (w *clockwork) delay() time.Duration {
	return time.Duration(w.IntN(2)*w.IntN(300)) * time.Millisecond
}

func (n *clockworkNode) see(now time.Duration, s *meta.State) {
	n.duties.see(n.clock(now), s, func(index uint64) time.Time { return n.stored[index] })
}

const day = 24 * time.Hour // clocks do not begin with zero

func (n *clockworkNode) clock(now time.Duration) time.Time {
	return time.Unix(0, 0).Add(day + time.Duration(float64(now)*n.speed))
}

func (w *clockwork) apply(c *meta.Command) meta.Outcome {
	w.Helper()
	w.ids++
	c.ID, c.After = uuid.UUID{0: 'c', 13: byte(w.ids >> 16), 14: byte(w.ids >> 8), 15: byte(w.ids)}, w.machine.State().Index
	text, err := c.Encode()
	if err != nil {
		w.Fatal(err)
	}
	out, err := w.machine.Apply(w.machine.State().Index+1, 1, text)
	if err != nil {
		w.Fatal(err)
	}
	return out
}

func (w *clockwork) update(change func(*meta.State)) {
	w.Helper()
	next := w.machine.State().Draft()
	change(next)
	u, err := w.machine.State().Diff(next)
	if err != nil {
		w.Fatal(err)
	}
	if out := w.apply(&meta.Command{Update: u}); out.Err != nil {
		w.Fatal(out.Err)
	}
}

// TestLeasesExclude holds what the leader does with leases against what nodes take them for: at no moment do two of them serve a volume.
func TestLeasesExclude(t *testing.T) {
	testtier.SlowUnderRace(t)
	const length, step = time.Second, 10 * time.Millisecond
	var taken, idle int
	for seed := range uint64(60) {
		w := &clockwork{T: t, Rand: rand.New(rand.NewPCG(seed, 0)), machine: meta.NewMachine()}
		w.update(func(s *meta.State) {
			for n := range w.nodes {
				meta.Put(&s.Nodes, &meta.Node{ID: nodeID(n), Name: fmt.Sprint(n), Address: "a", State: meta.Up})
			}
		})
		for n := range w.nodes {
			w.nodes[n] = clockworkNode{speed: 0.95 + 0.1*w.Float64()}
			w.apply(&meta.Command{By: nodeID(n), Renew: &meta.Renew{Length: length, Journal: nodeID(n)}})
		}
		volume := uuid.UUID{1}
		w.update(func(s *meta.State) {
			meta.Put(&s.Volumes, &meta.Volume{ID: volume, Name: "v", Policy: cache.DefaultPolicy, FirstEpoch: 1, Placement: []uuid.UUID{nodeID(0), nodeID(1), nodeID(2)}})
		})
		in := []meta.Member{{Node: nodeID(0), Incarnation: nodeID(0)}, {Node: nodeID(1), Incarnation: nodeID(1)}, {Node: nodeID(2), Incarnation: nodeID(2)}}
		if out := w.apply(&meta.Command{By: nodeID(0), Reconfigure: &meta.Reconfigure{Volume: volume, Version: 1, InSync: in}}); out.Err != nil {
			t.Fatal(out.Err)
		}

		for n := range w.nodes {
			w.nodes[n].view, w.nodes[n].duties, w.nodes[n].stored = w.machine.State(), make(steward), make(map[uint64]time.Time)
		}
		leader, busy := 0, false
		for now := time.Duration(0); now < 40*time.Second; now += step {
			if w.IntN(400) == 0 { // another leader, which knows what it has seen while it was none
				leader, busy = w.IntN(3), false
				if n := &w.nodes[leader]; w.IntN(2) == 0 {
					n.see(now, w.machine.State())
					n.duties.begin(n.clock(now), w.machine.State())
				}
			}
			if n := &w.nodes[leader]; !busy {
				n.see(now, w.machine.State())
				if c := n.duties.look(n.clock(now), w.machine.State(), true, new(usage)); c != nil {
					busy, c.By = true, nodeID(leader)
					w.mail = append(w.mail, letter{now + w.delay(), c, func(out meta.Outcome) {
						busy = false
						if c.TakeOver != nil && out.Err == nil {
							taken++
						}
					}})
				}
			}
			w.mail = slices.DeleteFunc(w.mail, func(l letter) bool {
				if l.at <= now {
					l.to(w.apply(l.c))
					for i := range w.nodes {
						if n := &w.nodes[i]; n.away < now && w.IntN(2) == 0 {
							n.stored[w.machine.State().Index] = n.clock(now)
						}
					}
				}
				return l.at <= now
			})
			serving := 0
			for i := range w.nodes {
				n := &w.nodes[i]
				if w.IntN(1500) == 0 {
					n.away = now + time.Duration(w.IntN(4000))*time.Millisecond
				}
				if n.away < now && w.IntN(3) == 0 {
					n.view = w.machine.State()
				}
				if i != leader {
					n.see(now, n.view)
				}
				if n.answer != nil && n.view.Index >= n.needs {
					n.answer()
					n.answer = nil
				}
				if clock := n.clock(now); n.away < now && clock.Sub(n.asked) > length/4 {
					n.asked = clock
					r := &meta.Renew{Length: length, Journal: nodeID(i), Applied: n.view.Index, Revision: n.view.Lease(nodeID(i)).Revision}
					lease := Lease{From: clock, Length: length}
					w.mail = append(w.mail, letter{now + w.delay(), &meta.Command{By: nodeID(i), Renew: r}, func(out meta.Outcome) {
						if out.Err == nil {
							n.needs, n.answer = out.Index, func() { n.lease = lease }
						}
					}})
				}
				c := n.view.Configuration(volume)
				if c.Owner == nodeID(i) && w.IntN(2000) == 0 { // it gives the volume away
					n.gave = c.Epoch
					t := &meta.TakeOver{Moves: []meta.Move{{Volume: volume, Version: c.Version, Owner: nodeID(w.IntN(3))}}, Released: true}
					w.mail = append(w.mail, letter{now + w.delay(), &meta.Command{By: nodeID(i), TakeOver: t}, func(meta.Outcome) {}})
				}
				if c.Owner == nodeID(i) && c.Epoch != n.gave && n.lease.Holds(n.clock(now)) {
					serving++
				}
			}
			if serving > 1 {
				t.Fatalf("seed %d, after %v: %d nodes serve the volume", seed, now, serving)
			}
			if serving == 0 {
				idle++
			}
		}
	}
	t.Logf("%d takeovers, nobody served for %d %% of the time", taken, idle/(60*40))
	if taken < 60 || idle > 60*4000/4 {
		t.Error("the leases are not worth much")
	}
}

func TestVoters(t *testing.T) {
	const self = 0
	type node struct {
		vote    byte // v: voter, n: follower without a vote, -: not in Raft, g: voter that is gone
		fitness string
		zone    string
		state   meta.NodeState
	}
	well, new, ill := "well", "new", "ill"
	for _, c := range []struct {
		name  string
		nodes []node
		want  string
	}{
		{"alone", []node{{'v', well, "", ""}}, "none"},
		{"one joins", []node{{'v', well, "", ""}, {'-', ill, "", ""}}, "add 1"},
		{"two are no better than one", []node{{'v', well, "", ""}, {'n', well, "", ""}}, "none"},
		{"three, one still new", []node{{'v', well, "", ""}, {'n', well, "", ""}, {'n', new, "", ""}}, "none"},
		{"three", []node{{'v', well, "", ""}, {'n', well, "", ""}, {'n', well, "", ""}}, "promote 1"},
		{"three, one to go", []node{{'v', well, "", ""}, {'v', well, "", ""}, {'n', well, "", ""}}, "promote 2"},
		{"a voter is ill", []node{{'v', well, "", ""}, {'v', ill, "", ""}, {'v', well, "", ""}}, "none"},
		{"a voter is ill, and another could", []node{{'v', well, "", ""}, {'v', ill, "", ""}, {'v', well, "", ""}, {'n', well, "", ""}}, "demote 1"}, // four voters with one down survive no further loss
		{"four voters, one ill", []node{{'v', well, "", ""}, {'v', ill, "", ""}, {'v', well, "", ""}, {'v', well, "", ""}}, "demote 1"},
		{"a voter drains, and another could", []node{{'v', well, "", ""}, {'v', well, "", meta.Draining}, {'v', well, "", ""}, {'n', well, "", ""}}, "promote 3"},
		{"one zone has two", []node{{'v', well, "a", ""}, {'v', well, "a", ""}, {'v', well, "b", ""}, {'n', well, "c", ""}}, "promote 3"},
		{"five is enough", []node{{'v', well, "", ""}, {'v', well, "", ""}, {'v', well, "", ""}, {'v', well, "", ""}, {'v', well, "", ""}, {'n', well, "", ""}, {'n', well, "", ""}}, "none"},
		{"a voter is gone", []node{{'v', well, "", ""}, {'v', well, "", ""}, {'g', ill, "", ""}}, "remove 2"},
		{"two are left", []node{{'v', well, "", ""}, {'v', well, "", ""}}, "demote 1"},
		{"the leader is gone", []node{{'g', well, "", ""}, {'v', well, "", ""}, {'v', well, "", ""}}, "yield 1"},
		{"and nobody else votes", []node{{'g', well, "", ""}, {'n', well, "", ""}}, "promote 1"},
		{"the leader drains, and three others are there", []node{{'v', well, "", meta.Draining}, {'v', well, "", ""}, {'v', well, "", ""}, {'v', well, "", ""}}, "yield 1"},
	} {
		s := &meta.State{}
		var servers []raft.Server
		for i, n := range c.nodes {
			server := uuid.UUID{0: 's', 15: byte(i)}
			x := &meta.Node{ID: nodeID(i), Server: server, Zone: n.zone, State: meta.Up}
			if n.state != "" {
				x.State = n.state
			}
			if n.vote == 'g' {
				x.State = meta.Gone
			}
			meta.Put(&s.Nodes, x)
			if n.vote != '-' {
				suffrage := raft.Voter
				if n.vote == 'n' {
					suffrage = raft.Nonvoter
				}
				servers = append(servers, raft.Server{ID: raft.ServerID(server.String()), Address: raft.ServerAddress(nodeID(i).String()), Suffrage: suffrage})
			}
		}
		how, x := membership(servers, s, nodeID(self), func(id uuid.UUID) fitness {
			f := c.nodes[id[15]-1].fitness
			return fitness{healthy: f != ill, steady: f == well}
		})
		got := how.String()
		if how != none {
			got += fmt.Sprint(" ", x.Address[len(x.Address)-1]-'1')
		}
		if got != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

func TestLeaseClock(t *testing.T) {
	l := Lease{From: time.Now(), Length: time.Second}
	for name, c := range map[string]struct {
		now  time.Time
		want bool
	}{
		"at once":                     {l.From, true},
		"later":                       {l.From.Add(999 * time.Millisecond), true},
		"too late":                    {l.From.Add(time.Second), false},
		"suspended: the wall clock":   {l.From.Round(0).Add(time.Hour), false},
		"the wall clock was set back": {l.From.Round(0).Add(-time.Hour), true},
	} {
		if l.Holds(c.now) != c.want {
			t.Errorf("%s: %v", name, !c.want)
		}
	}
	if (Lease{}).Holds(time.Now()) {
		t.Error("no lease holds")
	}
}

// memory is a store that forgets.
type memory struct{ *raft.InmemStore }

func (memory) IsMonotonic() bool           { return true }
func (memory) Close() error                { return nil }
func (memory) Full() error                 { return nil }
func (memory) WaitForRoom(context.Context) {}

// When an entry was written to the log counts for the newest one in its place, and not for one that gave way.
func TestStored(t *testing.T) {
	d := &disk{store: memory{raft.NewInmemStore()}, meter: new(syncMeter), emptied: func(uint64) {}}
	write := func(index uint64) time.Time {
		t.Helper()
		before := time.Now()
		if err := d.StoreLog(&raft.Log{Index: index}); err != nil {
			t.Fatal(err)
		}
		at := d.stored(index)
		if at.Before(before) || at.After(time.Now()) {
			t.Errorf("entry %d was written at %v, and not after %v", index, at, before)
		}
		return at
	}
	if at := d.stored(1); !at.IsZero() {
		t.Errorf("an entry that was never written: %v", at)
	}
	first := write(1)
	write(2)
	if at := d.stored(1); at != first {
		t.Errorf("the first entry was written at %v, and not at %v", at, first)
	}
	if err := d.DeleteRange(2, 2); err != nil {
		t.Fatal(err)
	}
	if at := d.stored(2); !at.IsZero() {
		t.Errorf("an entry that gave way: %v", at)
	}
	write(2)
	write(2 + uint64(len(d.newest)))
	if at := d.stored(2); !at.IsZero() {
		t.Errorf("an entry of long ago: %v", at)
	}
}
