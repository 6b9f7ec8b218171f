package cluster

import (
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/hashicorp/raft"
)

// The failure detector tells a silent node from a slow one. Its findings affect only how long others
// wait, never safety. DESIGN.md has the rules, under "The failure detector".

// ticksPerHeartbeat is how often the detector looks. It counts ticks instead of reading the clock,
// so a pause of this process is not taken for the silence of its peers.
const ticksPerHeartbeat = 4

func (o *Options) tick() time.Duration { return o.Heartbeat / ticksPerHeartbeat }

// slowNodeTimeout is how long the leader waits for the renewal of a node that is not silent, even
// if its lease is shorter.
func (o *Options) slowNodeTimeout() time.Duration { return 2 * o.StallAfter }

// SilenceTimeout returns how long a node may be unheard before it counts as silent. That is three
// quarters of its lease, or of this node's configured one if that is longer, and grows with the pace.
func (m *Member) SilenceTimeout(node uuid.UUID) time.Duration {
	lease := m.opt.Lease
	if l := m.State().Lease(node); l != nil {
		lease = max(lease, l.Length)
	}
	return m.Pace().Write(lease * 3 / 4)
}

// silentSet is one finding of the detector.
type silentSet struct {
	nodes   []uuid.UUID
	changed chan struct{}
}

// Silent returns the peers that have exceeded their SilenceTimeout, and a channel that is closed when
// that set changes. The caller must not modify the slice.
func (m *Member) Silent() (nodes []uuid.UUID, changed <-chan struct{}) {
	s := m.silent.Load()
	return s.nodes, s.changed
}

// contact is what the detector knows of a peer since it last heard from it.
type contact struct {
	unheard      int // ticks
	missed       int // the latest of those ticks in which a majority was heard
	silent       bool
	disconnected bool
}

// contacts belongs to the goroutine of keepPace.
type contacts map[uuid.UUID]contact

// hearsMajority reports whether a majority of the voters has been heard lately. Otherwise the fault
// may be with this node or the whole site. The node itself is never unheard.
func (c contacts) hearsMajority(servers []raft.Server) bool {
	voters, heard := 0, 0
	for _, s := range servers {
		if s.Suffrage != raft.Voter {
			continue
		}
		if voters++; c[nodeOf(s)].unheard < 2*ticksPerHeartbeat {
			heard++
		}
	}
	return heard > voters/2
}

// detect runs one tick of the detector.
func (m *Member) detect(peers contacts) {
	servers := m.servers()
	for _, s := range servers {
		if node := nodeOf(s); node == m.node || m.endpoint.Heard(node) {
			delete(peers, node)
		} else {
			c := peers[node]
			c.unheard++
			peers[node] = c
		}
	}
	var silent []uuid.UUID
	majority := peers.hearsMajority(servers)
	m.inTouch.Store(majority)
	for _, s := range servers {
		node := nodeOf(s)
		if c, unheard := peers[node]; unheard {
			if peers[node] = m.examine(node, c, majority); peers[node].silent {
				silent = append(silent, node)
			}
		}
	}
	if was := m.silent.Load(); !slices.Equal(was.nodes, silent) {
		m.silent.Store(&silentSet{silent, make(chan struct{})})
		close(was.changed)
	}
}

// examine takes the next step for a peer that was not heard in this tick.
func (m *Member) examine(node uuid.UUID, c contact, majority bool) contact {
	if c.missed++; !majority {
		c.missed = 0
	}
	switch missed := time.Duration(c.missed) * m.opt.tick(); {
	case c.disconnected:
	case c.silent:
		// Its volumes are moving, so forwarded commands and calls must not wait for it any longer.
		if l := m.State().Lease(node); l != nil && l.Expired {
			m.endpoint.Drop(node, time.Now())
			c.disconnected = true
		}
	case missed >= m.SilenceTimeout(node):
		m.opt.Logger.Info("a peer is silent", "peer", node, "for", missed)
		c.silent = true
	case c.unheard%ticksPerHeartbeat == 0:
		m.done.Go(func() { m.notify(node, "/ping") }) // makes an idle peer say something
	}
	return c
}

// notify makes a call without content, unless the peer still owes the answer to the last one.
func (m *Member) notify(node uuid.UUID, path string) {
	if _, pending := m.notifying.LoadOrStore(node, true); pending {
		return
	}
	defer m.notifying.Delete(node)
	_ = m.poll(node, path, nil, new(struct{})) // the endpoint notes any answer, even an older release's refusal
}
