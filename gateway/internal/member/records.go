package member

import (
	"context"
	"maps"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// A cluster keeps each health record in a setting, which older nodes preserve.
const recordPrefix = "health/"

// Record implements health.Store.
func (m *Member) Record(key string) string { return m.Raft.State().Setting(recordPrefix + key) }

// Records implements health.Store.
func (m *Member) Records(prefix string) map[string]string { return recordsOf(m.Raft.State(), prefix) }

func recordsOf(s *meta.State, prefix string) map[string]string {
	records := map[string]string{}
	for _, x := range s.Settings {
		if key, ok := strings.CutPrefix(x.Name, recordPrefix); ok && strings.HasPrefix(key, prefix) {
			records[key] = x.Value
		}
	}
	return records
}

// UpdateRecords implements health.Store.
func (m *Member) UpdateRecords(ctx context.Context, change func(map[string]string)) error {
	return Explain(m.Raft.Update(ctx, func(s *meta.State) error {
		was := recordsOf(s, "")
		next := maps.Clone(was)
		change(next)
		for key := range was {
			if _, kept := next[key]; !kept {
				meta.Delete(&s.Settings, recordPrefix+key)
			}
		}
		for key, value := range next {
			if was[key] != value {
				meta.Put(&s.Settings, &meta.Setting{Name: recordPrefix + key, Value: value})
			}
		}
		return nil
	}))
}

// Members returns whether each member holds a lease, and whether this node is part of a quorum.
func (m *Member) Members() (alive map[uuid.UUID]bool, quorum bool) {
	s := m.Raft.State()
	alive = make(map[uuid.UUID]bool, len(s.Nodes))
	for _, n := range s.Nodes {
		if n.State != meta.Gone {
			alive[n.ID] = online(s, n.ID)
		}
	}
	return alive, m.ready.Load() && m.leased()
}

// spareOf is the result of SpareVoters for one state, which is asked for with each volume.
type spareOf struct {
	state *meta.State
	count int
}

// SpareVoters returns how many more nodes can fail before the cluster loses its quorum.
func (m *Member) SpareVoters() int {
	if !m.leased() {
		return 0
	}
	s := m.Raft.State()
	if known := m.spare.Load(); known != nil && known.state == s {
		return known.count
	}
	voters, alive := 0, 0
	for _, n := range m.Raft.Roster() {
		if n.Voter {
			voters++
			if online(s, n.ID) {
				alive++
			}
		}
	}
	count := max(0, alive-voters/2-1)
	m.spare.Store(&spareOf{s, count})
	return count
}
