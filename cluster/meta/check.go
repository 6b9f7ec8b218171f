package meta

import (
	"errors"
	"slices"

	"github.com/google/uuid"
)

// Check returns the first rule that the state breaks. It holds after every command: names are used once, nothing refers to what is not there, and every volume
// has a configuration that can be served. Whether names, sizes and policies make sense is up to who proposes them.
func (s *State) Check() error {
	for _, ok := range []bool{sorted(s.Nodes), sorted(s.Leases), sorted(s.Authorities), sorted(s.Tokens), sorted(s.Volumes),
		sorted(s.Configurations), sorted(s.Reservations), sorted(s.Targets), sorted(s.Buckets), sorted(s.Settings), sorted(s.LUNHistories)} {
		if !ok {
			return refused("a table is out of order")
		}
	}
	if err := s.checkNodes(); err != nil {
		return err
	}
	if err := s.checkLevel(); err != nil {
		return err
	}
	if err := s.checkVolumes(); err != nil {
		return err
	}
	for _, t := range s.Targets {
		if err := s.checkTarget(t); err != nil {
			return err
		}
	}
	if err := s.checkExclusive(); err != nil {
		return err
	}
	for _, r := range s.Reservations {
		if err := s.checkReservations(r); err != nil {
			return err
		}
	}
	return nil
}

// editsHold reports whether Check passes after an update, given that it passed before. It examines
// only the records that the update can affect. If it returns false, Check decides.
func (s *State) editsHold(u *Update) bool {
	const few = 16 // each edited volume or target costs a scan of the LUNs
	if len(u.Nodes) > 0 || u.Level != 0 || len(u.Volumes)+len(u.Targets) > few {
		return false
	}
	for _, e := range u.Volumes {
		if v := s.Volume(e.Key); v != nil {
			duplicate := slices.ContainsFunc(s.Volumes, func(o *Volume) bool { return o != v && o.Name == v.Name })
			if s.checkVolume(v, s.Configuration(v.ID), duplicate) != nil {
				return false
			}
		}
		for _, t := range s.Targets {
			if slices.ContainsFunc(t.LUNs, func(l LUN) bool { return l.Volume == e.Key }) && s.checkTarget(t) != nil {
				return false
			}
		}
	}
	for _, e := range u.Targets {
		if t := s.Target(e.Key); t != nil && (s.checkTarget(t) != nil || s.sharesExclusive(t)) {
			return false
		}
	}
	for _, e := range u.Reservations {
		if r := s.Reserved(e.Key); r != nil && s.checkReservations(r) != nil {
			return false
		}
	}
	return true
}

func (s *State) checkNodes() error {
	names, servers, groups := make(map[string]bool), make(map[uuid.UUID]bool), make(map[uint16]bool)
	for _, n := range s.Nodes {
		switch {
		case n.ID == uuid.Nil || n.Group == 0 || groups[n.Group]:
			return refused("node %s has no identity, or no portal group of its own", n.ID)
		case n.State != Joining && n.State != Up && n.State != Draining && n.State != Gone:
			return refused("node %s has the unknown state %q", n.ID, n.State)
		case n.State != Gone && (n.Name == "" || n.Address == "" || names[n.Name]):
			return refused("node %s has no name, no address, or the name of another", n.ID)
		case n.Server != uuid.Nil && servers[n.Server]:
			return refused("node %s has the log of another", n.ID)
		}
		groups[n.Group], servers[n.Server] = true, true
		if n.State != Gone {
			names[n.Name] = true
		}
	}
	for _, l := range s.Leases {
		if !s.there(l.Node) {
			return refused("node %s is gone and has a lease", l.Node)
		}
	}
	return nil
}

// there reports whether a node exists and is not gone.
func (s *State) there(id uuid.UUID) bool {
	n := s.Node(id)
	return n != nil && n.State != Gone
}

func (s *State) checkVolumes() error {
	if len(s.Configurations) != len(s.Volumes) {
		return refused("%d volumes have %d configurations", len(s.Volumes), len(s.Configurations))
	}
	names := make(map[string]bool, len(s.Volumes))
	for i, v := range s.Volumes {
		if err := s.checkVolume(v, s.Configurations[i], names[v.Name]); err != nil {
			return err
		}
		names[v.Name] = true
	}
	return nil
}

func (s *State) checkVolume(v *Volume, c *Configuration, duplicate bool) error {
	if v.ID == uuid.Nil || c == nil || v.ID != c.Volume {
		return refused("volume %s has no identity, or no configuration", v.Name)
	}
	if v.Name == "" || duplicate {
		return refused("volume name %q is a duplicate or empty", v.Name)
	}
	if !slices.Contains([]int{0, 1, 3, 5}, v.Copies) {
		return refused("volume %s cannot have %d replicas: use 1, 3 or 5, or 0 for the default", v.Name, v.Copies)
	}
	if len(v.Placement) == 0 {
		return refused("volume %s has no placement", v.Name)
	}
	for j, n := range v.Placement {
		if slices.Index(v.Placement, n) != j || !s.there(n) {
			return refused("volume %s is placed on node %s, which is listed twice, removed or unknown", v.Name, n)
		}
	}
	for _, n := range c.Replicas {
		if !s.there(n) {
			return refused("volume %s has a replica on node %s, which is gone or unknown", v.Name, n)
		}
	}
	if err := c.check(); err != nil {
		return errors.Join(err, errors.New("volume "+v.Name))
	}
	return nil
}

func (s *State) checkTarget(t *Target) error {
	if t.Name == "" {
		return refused("a target has no name")
	}
	numbers := make(map[uint16]bool, len(t.LUNs))
	for _, l := range t.LUNs {
		if numbers[l.Number] || s.Volume(l.Volume) == nil && l.Snapshot.Bucket == "" {
			return refused("LUN %d of target %s is listed twice, or maps volume %s, which does not exist", l.Number, t.Name, l.Volume)
		}
		numbers[l.Number] = true
		if err := s.checkRollback(t, &l); err != nil {
			return err
		}
		if err := s.checkTrash(t, &l); err != nil {
			return err
		}
	}
	initiators := make(map[string]bool, len(t.ACLs))
	for _, a := range t.ACLs {
		if a.Initiator == "" || initiators[a.Initiator] {
			return refused("initiator %q is listed twice at target %s, or has no name", a.Initiator, t.Name)
		}
		initiators[a.Initiator] = true
	}
	return nil
}

// Types of persistent reservations that all registrants hold (SPC-4, 6.16.3.4).
const (
	writeExclusiveAllRegistrants  = 7
	exclusiveAccessAllRegistrants = 8
)

func (s *State) checkReservations(r *Reservations) error {
	type nexus struct {
		initiator, target string
		port              uint16
	}
	if s.Volume(r.Volume) == nil {
		return refused("volume %s does not exist and is reserved", r.Volume)
	}
	seen, holders := make(map[nexus]bool, len(r.Registrants)), 0
	for _, g := range r.Registrants {
		at := nexus{g.Initiator, g.Target, g.Port}
		if seen[at] || g.Initiator == "" || g.Key == 0 {
			return refused("initiator %q is registered twice, has no name, or no key", g.Initiator)
		}
		seen[at] = true
		if g.Holder {
			holders++
		}
	}
	want := min(int(r.Type), 1)
	if r.Type == writeExclusiveAllRegistrants || r.Type == exclusiveAccessAllRegistrants {
		want = max(len(r.Registrants), 1)
	}
	if r.Type > exclusiveAccessAllRegistrants || holders != want {
		return refused("volume %s: %d of %d registrants hold a reservation of type %d", r.Volume, holders, len(r.Registrants), r.Type)
	}
	return nil
}
