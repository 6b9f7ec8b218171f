package cluster

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
)

// town builds a cluster state from a short notation.
//
// Each word of nodes is a zone followed by a letter: u up, d draining, j joining, l lost,
// x briefly without a lease, s slow, w witness, m in maintenance, p offline in maintenance.
//
// Each volume lists node numbers, the owner first. A plain number is an in-sync replica. The suffix
// "+" marks a replica to add, "-" one to remove, and "~" one that is out of sync. A word such as
// "c2" sets the number of copies.
func town(t *testing.T, nodes string, volumes ...string) (*meta.State, func(uuid.UUID) fitness) {
	t.Helper()
	s, fit := new(meta.State), make(map[uuid.UUID]fitness)
	for i, word := range strings.Fields(nodes) {
		id, how := nodeID(i), word[len(word)-1]
		state := map[byte]meta.NodeState{'d': meta.Draining, 'j': meta.Joining}[how]
		if state == "" {
			state = meta.Up
		}
		expired := how == 'l' || how == 'x' || how == 'p'
		meta.Put(&s.Nodes, &meta.Node{ID: id, Name: fmt.Sprint(i), Address: "a", Zone: word[:len(word)-1], Group: uint16(i + 1), State: state, Witness: how == 'w', Knows: meta.SupportedLevel()})
		if how == 'm' || how == 'p' {
			s.Node(id).MaintenanceUntil = time.Unix(1, 0)
		}
		meta.Put(&s.Leases, &meta.Lease{Node: id, Length: time.Second, Journal: id, Expired: expired})
		fit[id] = fitness{healthy: !expired, steady: !expired, lost: how == 'l', slow: how == 's'}
	}
	for i, text := range volumes {
		v := &meta.Volume{ID: uuid.UUID{0: 'v', 15: byte(i)}, Name: fmt.Sprint(i), FirstEpoch: 1}
		c := &meta.Configuration{Volume: v.ID, Version: 1, Epoch: 1}
		for _, word := range strings.Fields(text) {
			if word[0] == 'c' {
				v.Copies = int(word[1] - '0')
				continue
			}
			id := nodeID(int(word[0] - '0'))
			if !strings.HasSuffix(word, "-") {
				v.Placement = append(v.Placement, id)
			}
			if !strings.ContainsAny(word, "+~") {
				c.InSync = append(c.InSync, meta.Member{Node: id, Incarnation: id, Journal: id})
			}
			if !strings.HasSuffix(word, "+") {
				c.Replicas = append(c.Replicas, id)
			}
		}
		c.Owner = c.InSync[0].Node
		meta.Put(&s.Volumes, v)
		meta.Put(&s.Configurations, c)
	}
	if err := s.Check(); err != nil {
		t.Fatal(err)
	}
	return s, func(id uuid.UUID) fitness { return fit[id] }
}

// numbers writes nodes as town reads them.
func numbers(nodes []uuid.UUID) string {
	var all []string
	for _, id := range nodes {
		all = append(all, fmt.Sprint(id[15]-1))
	}
	return strings.Join(all, " ")
}

func TestPlacement(t *testing.T) {
	many := func(n int, text string) []string { return slices.Repeat([]string{text}, n) }
	for _, c := range []struct {
		name, nodes string
		volumes     []string
		want        string // placement of the first volume; "" if it stays
	}{
		{"alone", "u", []string{"0"}, ""},
		{"a second node", "u u", []string{"0"}, "0 1"},
		{"two more at once", "u u u", []string{"0"}, "0 1 2"},
		{"a third", "u u u", []string{"0 1"}, "0 1 2"},
		{"one is wanted", "u u u", []string{"c1 0"}, ""},
		{"five are wanted", "u u u u u u", []string{"c5 0 1 2"}, "0 1 2 3 4"},
		{"five are wanted, and four are there", "u u u u", []string{"c5 0 1 2"}, "0 1 2 3"},
		{"less are wanted", "u u u", []string{"c1 1 0 2"}, "1"},
		{"less are wanted, and the owner is the last", "u u u u u", []string{"c3 4 0 1 2 3"}, "4 0 1"},
		{"a node that has not caught up", "u j j", []string{"0"}, ""},
		{"a node without a lease", "u u u x", []string{"0 1"}, "0 1 2"},
		{"other zones first", "au au au bu cu", []string{"0"}, "0 3 4"},
		{"a zone for one of two in the same", "au au bu cu", []string{"0 1 2"}, "0 2 3"},
		{"not before all are in sync", "au au bu cu", []string{"0 1 2+"}, ""},
		{"no zone to gain", "au au bu bu", []string{"0 1 2"}, ""},
		{"the majority goes to the larger of two zones", "au au au bu bu", []string{"3 4 0"}, "3 0 1"},
		{"and balance does not undo that", "au au au bu bu", many(12, "3 0 1"), "3 1 2"},
		{"an unserved volume is rebuilt at once", "u x x u u", []string{"0 1 2+"}, "0 1 3"},
		{"but only until it can commit", "u x x u u", []string{"0 1 3+"}, ""},
		{"and not at the cost of a node in maintenance", "u x p u", []string{"0 1 2+"}, "0 2 3"},
		{"maintenance rebuilds nothing", "u u p u", []string{"0 1 2+"}, ""},
		{"a slow replica is replaced", "u u s u", []string{"0 1 2+"}, "0 1 3"},
		{"a drain does not wait for it", "u d s", []string{"0 1 2~"}, "0 2"},
		{"but never dropped", "u u s", []string{"0 1 2+"}, ""},
		{"nor moved out of its zone", "au bu cs au", []string{"0 1 2+"}, ""},
		{"a witness is the third replica", "u u w", []string{"0"}, "0 1 2"},
		{"until there is a third server", "u u w u", []string{"0 1 2"}, "0 1 3"},
		{"unless it adds a zone", "au bu cw au", []string{"0 1 2"}, ""},
		{"witnesses are a minority", "au bw cw au", []string{"0"}, "0 1 3"},
		{"and never alone", "d d w", []string{"0 1 2"}, ""},
		{"a node is away", "u u x u", []string{"0 1 2+"}, ""},
		{"a node is lost", "u u l u", []string{"0 1 2+"}, "0 1 3"},
		{"a node is lost, and there is no other", "u u l", []string{"0 1 2+"}, ""},
		{"a node of two is lost", "u l u", []string{"c3 0 1"}, "0 1 2"},
		{"two nodes are lost", "u u u l l u u", []string{"c5 0 1 2 3+ 4+"}, "0 1 2 4 5"},
		{"a node drains", "u u d u", []string{"0 1 2"}, "0 1 3"},
		{"the owner drains", "d u u u", []string{"0 1 2"}, "1 2 3"},
		{"a node drains, and there is no other", "u u d", []string{"0 1 2"}, "0 1"},
		{"two drain: one after the other", "u d d u u", []string{"0 1 2"}, "0 2 3"},
		{"the one before is not in sync yet", "u d d u u", []string{"0 1- 2 3+"}, ""},
		{"the one before is not gone yet", "u d d u u", []string{"0 1- 2 3"}, ""},
		{"a node drains while another is away", "u d x u", []string{"0 1 2+"}, ""},
		{"a node drains while another is lost: that one first", "u d l u u", []string{"0 1 2+"}, "0 1 3"},
		{"a node drains before it was in sync", "u u d u", []string{"0 1 2+"}, "0 1 3"},
		{"all drain", "d d d", []string{"0 1 2"}, ""},
		{"the only replica drains", "d u", []string{"c1 0"}, "0 1"},
		{"and has company", "d u", []string{"c1 0 1+"}, ""},
		{"which is in sync", "d u", []string{"c1 0 1"}, "1"},
		{"everything that is in sync drains, and the rest is lost", "d l", []string{"0 1+"}, ""},
		{"where there is little", "u u u u", append([]string{"0"}, many(3, "0 1 2")...), "0 3 1"},
		{"nothing is shuffled for a small gain", "u u u u", many(3, "0 1 2"), ""},
		{"but for a large one", "u u u u", many(12, "0 1 2"), "0 2 3"},
		{"not into the zone of another one", "au bu cu au", many(12, "0 1 2"), ""},
	} {
		s, seen := town(t, c.nodes, c.volumes...)
		got := numbers(survey(s, seen).next(s, s.Volumes[0], s.Configurations[0]))
		if got != c.want {
			t.Errorf("%s: %q, want %q", c.name, got, c.want)
		}
	}
}

func TestPlacesOfANewVolume(t *testing.T) {
	for _, c := range []struct {
		name, nodes string
		self        int
		volumes     []string
		copies      int
		want        string
	}{
		{"alone", "u", 0, nil, 0, "0"},
		{"who asks", "u u u", 1, []string{"1 0 2"}, 0, "1 0 2"},
		{"who asks has too much to lose", "u d u", 1, []string{"0 2"}, 0, "2 0"},
		{"who asks joins", "u u j", 2, []string{"0 1"}, 0, "1 0"},
		{"one", "u u u", 2, nil, 1, "2"},
		{"in other zones, and where there is little", "au bu bu cu", 0, []string{"0 1 3"}, 0, "0 2 3"},
		{"a witness asks", "u u w", 2, nil, 0, "0 1 2"},
		{"nobody", "d x l", 0, []string{"0"}, 0, "refused"},
	} {
		s, _ := town(t, c.nodes, c.volumes...)
		v := &meta.Volume{Copies: c.copies}
		err := begin(s, v, nodeID(c.self), nil)
		got := numbers(v.Placement)
		if errors.Is(err, meta.ErrRefused) {
			got = "refused"
		}
		if got != c.want {
			t.Errorf("%s: %s (%v), want %s", c.name, got, err, c.want)
		}
	}
	// Several in one update see each other.
	s, _ := town(t, "d u u u")
	first := ""
	for i := range 3 {
		v := &meta.Volume{ID: uuid.UUID{15: byte(i + 1)}, Copies: 1}
		if err := begin(s, v, nodeID(0), nil); err != nil {
			t.Fatal(err)
		}
		meta.Put(&s.Volumes, v)
		first += numbers(v.Placement)
	}
	if first != "123" {
		t.Errorf("three new volumes begin on nodes %s", first)
	}
}

func TestOwners(t *testing.T) {
	for _, c := range []struct {
		name, nodes string
		volumes     []string
		calm        bool
		wanted      int // of the first volume before, -1: nobody
		want        string
	}{
		{"even", "u u u", []string{"0 1 2", "0 1 2", "1 0 2", "2 0 1"}, true, -1, ""},
		{"a node has joined", "u u u", []string{"0 1 2", "0 1 2", "1 0 2", "1 0 2"}, true, -1, "0→2"},
		{"not yet", "u u u", []string{"0 1 2", "0 1 2", "1 0 2", "1 0 2"}, false, -1, ""},
		{"one has all", "u u u", []string{"0 1 2", "0 1 2", "0 1 2", "0 1 2", "0 1 2", "0 1 2"}, true, -1, "0→1 1→2 2→1 3→2"},
		{"only to who is in sync", "u u u", []string{"0 1 2+", "0 1 2+", "0 1 2+"}, true, -1, "0→1"},
		{"the owner drains", "d u u", []string{"0 1 2", "0 1 2", "1 0 2"}, false, -1, "0→2 1→1"},
		{"all drain", "d d d", []string{"0 1 2"}, true, -1, ""},
		{"the owner is to give its replica up", "u u u u", []string{"0- 1 2 3"}, false, -1, "0→1"},
		{"and so are all others, but later", "d d", []string{"c1 0- 1"}, false, -1, "0→1"},
		{"nobody has it yet", "u u u u", []string{"0- 1+ 2+ 3+"}, false, -1, ""},
		{"a slow owner", "s s u", []string{"0 1 2"}, false, -1, "0→2"},
		{"maintenance", "m w u", []string{"0 1 2"}, false, -1, "0→2"},
		{"never to a witness", "d w u", []string{"0 1 2+", "0 1 2+"}, true, -1, ""},
		{"a witness hands over to any server", "w d x", []string{"0 1 2"}, false, -1, "0→1"},
		{"asked already", "d u u", []string{"0 1 2"}, false, 1, ""},
		{"who was asked for drains too", "d d u", []string{"0 1 2"}, false, 1, "0→2"},
		{"who was asked for is away", "d x u", []string{"0 1 2"}, false, 1, "0→2"},
		{"and so is everybody else", "d x x", []string{"0 1 2"}, false, 1, "0→0"},
		{"the owner is away: that is another matter", "x u u", []string{"0 1 2"}, true, -1, ""},
	} {
		s, seen := town(t, c.nodes, c.volumes...)
		if c.wanted >= 0 {
			s.Configurations[0].Wanted = nodeID(c.wanted)
		}
		var got []string
		b := balance{usage: usage{rulings: rulings{slow: map[uuid.UUID]string{}}}}
		for _, n := range s.Nodes {
			if seen(n.ID).slow {
				b.slow[n.ID] = "disk"
			}
		}
		for _, m := range b.owners(s, seen, c.calm) {
			got = append(got, fmt.Sprintf("%d→%d", m.Volume[15], m.Owner[15]-1))
		}
		if strings.Join(got, " ") != c.want {
			t.Errorf("%s: %s, want %s", c.name, got, c.want)
		}
	}
}

// TestLost has a node's lease expire twice.
func TestLost(t *testing.T) {
	s, _ := town(t, "u u")
	now, w := time.Now(), make(steward)
	for i, c := range []struct {
		later   time.Duration
		expired bool
		want    fitness
	}{
		{0, true, fitness{}},
		{59 * time.Second, true, fitness{}},
		{time.Second, true, fitness{lost: true}},
		{time.Second, false, fitness{healthy: true}},
		{time.Second, true, fitness{}},
		{59 * time.Second, true, fitness{}},
		{time.Second, true, fitness{lost: true}},
	} {
		l := *s.Leases[0]
		l.Revision, l.Expired = l.Revision+1, c.expired
		s = s.Draft()
		meta.Put(&s.Leases, &l)
		now = now.Add(c.later)
		w.lead(now, s)
		if got := w.seen(now, s, nodeID(0), time.Hour, time.Minute); got != c.want {
			t.Errorf("step %d: %+v, want %+v", i, got, c.want)
		}
	}
}

func TestMaintenanceIsNotLoss(t *testing.T) {
	s, _ := town(t, "p x u")
	now, w := time.Now(), make(steward)
	w.lead(now, s)
	for n, want := range []bool{false, true} {
		if got := w.seen(now.Add(time.Hour), s, nodeID(n), 0, time.Minute); got.lost != want {
			t.Errorf("node %d: %+v", n, got)
		}
	}
}

// TestMostEndangeredFirst also looks at how many are copied at a time.
func TestMostEndangeredFirst(t *testing.T) {
	s, seen := town(t, "u u u l u", "0 1 2", "0 1 3+", "0 2+ 3+", "0 1 3+", "0 1 3+")
	b := balance{moves: 3, lost: time.Minute}
	now := time.Now()
	var got []byte
	for _, v := range b.replicas(now, s, seen) {
		got = append(got, v.ID[15]+'0')
	}
	if string(got) != "21" { // volume 2 is being copied to node 2 already
		t.Errorf("volumes %s, want 2 and 1", got)
	}
	if late := b.replicas(now.Add(time.Minute), s, seen); len(late) != 3 {
		t.Errorf("a copy that takes too long holds up others: %d", len(late))
	}
}

func TestVolumesWithoutQuorumDoNotWaitForTheirTurn(t *testing.T) {
	for policy, want := range map[cache.Policy]int{cache.DefaultPolicy: 1, cache.ClusterPolicy: 3} {
		s, seen := town(t, "u u", "0", "0", "0")
		for _, v := range s.Volumes {
			v.Policy = policy
		}
		b := balance{moves: 1, lost: time.Minute}
		if got := len(b.replicas(time.Now(), s, seen)); got != want {
			t.Errorf("at level %s, %d volumes get a replica, want %d", policy.Flush, got, want)
		}
	}
}
