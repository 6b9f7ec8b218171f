package cluster

import (
	"context"
	"encoding/json"
	"io"
	"maps"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Report is what a node measures and sends to the leader once per heartbeat. Reports bypass the
// Raft log: they are hints, and older releases neither send nor accept them.
type Report struct {
	CacheBytes int64                   `json:"cache_bytes,omitempty"` // capacity of the read cache
	Volumes    map[uuid.UUID]VolumeUse `json:"volumes,omitempty"`     // idle, cold volumes are left out
	Latency    Latency                 `json:"latency,omitzero"`
	Faults     []Fault                 `json:"faults,omitempty"`
	Stalls     *Stalls                 `json:"stalls,omitempty"` // nil from older releases
}

// VolumeUse is what a volume takes of one node.
type VolumeUse struct {
	// Load is the owner's work per second, in commands plus one for each 64 KiB transferred.
	Load int64 `json:"load,omitempty"`
	// HotBytes is the size of the working set in the node's read cache.
	HotBytes int64 `json:"hot_bytes,omitempty"`
	// Warm is set by a replica that caches the owner's working set, or as much as it has room for.
	Warm bool `json:"warm,omitempty"`
}

// guidance is the leader's reply to a report.
type guidance struct {
	Slow     map[uuid.UUID]string  `json:"slow,omitempty"`
	Verdicts map[uuid.UUID]Verdict `json:"verdicts,omitempty"` // older releases send only Slow
	// Successors covers the volumes on the reporting node that have a working set.
	Successors map[uuid.UUID]uuid.UUID `json:"successors,omitempty"`
}

// reportLife is the number of heartbeats for which a report or its reply is valid.
const reportLife = 10

type dated[T any] struct {
	value T
	at    time.Time
}

// reporting is a member's state for both ends of the exchange.
type reporting struct {
	issued   atomic.Pointer[dated[guidance]] // as the leader
	received atomic.Pointer[dated[guidance]]

	mu      sync.Mutex
	sources []func(*Report)
	reports map[uuid.UUID]dated[Report]
}

// Measure adds a function that fills in part of each Report. The functions are called in turn.
func (m *Member) Measure(fill func(*Report)) {
	m.reporting.mu.Lock()
	defer m.reporting.mu.Unlock()
	m.reporting.sources = append(m.reporting.sources, fill)
}

// Slow returns the nodes that the leader considers slow, with the reasons. The map is read-only.
func (m *Member) Slow() map[uuid.UUID]string { return m.guidance().Slow }

// Verdicts returns the nodes that serve worse than their peers. The map is read-only.
func (m *Member) Verdicts() map[uuid.UUID]Verdict { return m.guidance().Verdicts }

// Successor returns the one replica that should cache a volume's working set, or zero.
func (m *Member) Successor(volume uuid.UUID) uuid.UUID {
	s := m.State()
	c := s.Configuration(volume)
	if c == nil {
		return uuid.Nil
	}
	g := m.guidance()
	if node := g.Successors[volume]; node != c.Owner && s.MayOwn(c, node) {
		return node
	}
	node := s.DefaultSuccessor(c)
	if verdict := g.Verdicts[node]; verdict.Cause != "" {
		return s.Successor(c, map[uuid.UUID]int{node: verdict.reluctance()})
	}
	return node
}

func (m *Member) guidance() guidance {
	if g := m.reporting.received.Load(); g != nil && m.recent(g.at) {
		return g.value
	}
	return guidance{}
}

func (m *Member) recent(at time.Time) bool { return time.Since(at) < reportLife*m.opt.Heartbeat }

func (m *Member) keepReporting() {
	tick := time.NewTicker(m.opt.Heartbeat)
	defer tick.Stop()
	for {
		select {
		case <-m.life.Done():
			return
		case <-tick.C:
		}
		if g := m.sendReport(); g != nil {
			m.reporting.received.Store(&dated[guidance]{*g, time.Now()})
		}
	}
}

// sendReport returns the leader's reply, or nil.
func (m *Member) sendReport() (g *guidance) {
	m.reporting.mu.Lock()
	sources := m.reporting.sources
	m.reporting.mu.Unlock()
	r := Report{Volumes: map[uuid.UUID]VolumeUse{}}
	for _, fill := range sources {
		fill(&r)
	}
	leader, _ := m.leader()
	if leader == m.node {
		return m.acceptReport(m.node, r)
	}
	if n := m.State().Node(leader); n == nil || n.Knows < meta.LevelFormat5 {
		return nil
	}
	ctx, cancel := context.WithTimeout(m.life, 4*m.opt.Heartbeat)
	defer cancel()
	if body, err := json.Marshal(r); err != nil || m.post(ctx, leader, "/report", body, &g) != nil {
		return nil
	}
	if g != nil && g.Verdicts == nil {
		g.Verdicts = map[uuid.UUID]Verdict{}
		for node, reason := range g.Slow {
			g.Verdicts[node] = Verdict{Cause: CauseSpeed, Reason: reason}
		}
	}
	return g
}

func (m *Member) hearReport(w http.ResponseWriter, r *http.Request) {
	var report Report
	if err := json.NewDecoder(io.LimitReader(r.Body, 16<<20)).Decode(&report); err != nil {
		http.Error(w, "invalid report: "+err.Error(), http.StatusBadRequest)
		return
	}
	reply(w, m.acceptReport(peer(r), report))
}

// acceptReport returns nil until this node has planned as the leader.
func (m *Member) acceptReport(node uuid.UUID, r Report) *guidance {
	m.reporting.mu.Lock()
	if m.reporting.reports == nil {
		m.reporting.reports = map[uuid.UUID]dated[Report]{}
	}
	m.reporting.reports[node] = dated[Report]{r, time.Now()}
	m.reporting.mu.Unlock()
	issued := m.reporting.issued.Load()
	if issued == nil || !m.recent(issued.at) {
		return nil
	}
	g, s := issued.value, m.State()
	g.Successors = maps.Clone(g.Successors)
	maps.DeleteFunc(g.Successors, func(volume, _ uuid.UUID) bool {
		c := s.Configuration(volume)
		return c == nil || !inSync(c, node)
	})
	return &g
}

// recentReports returns the valid report of each node that has one.
func (m *Member) recentReports() map[uuid.UUID]Report {
	m.reporting.mu.Lock()
	defer m.reporting.mu.Unlock()
	all := map[uuid.UUID]Report{}
	for node, r := range m.reporting.reports {
		if m.recent(r.at) {
			all[node] = r.value
		} else {
			delete(m.reporting.reports, node)
		}
	}
	return all
}
