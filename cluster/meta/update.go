package meta

import (
	"errors"
	"slices"

	"github.com/google/uuid"
)

// Update edits records, all or none. Each edit names the revision from which it was made.
type Update struct {
	Nodes        []Edit[uuid.UUID, *Node]         `json:"nodes,omitempty"`
	Authorities  []Edit[string, *Authority]       `json:"authorities,omitempty"`
	Tokens       []Edit[uuid.UUID, *Token]        `json:"tokens,omitempty"`
	Volumes      []Edit[uuid.UUID, *Volume]       `json:"volumes,omitempty"`
	Reservations []Edit[uuid.UUID, *Reservations] `json:"reservations,omitempty"`
	Targets      []Edit[string, *Target]          `json:"targets,omitempty"`
	Buckets      []Edit[string, *Bucket]          `json:"buckets,omitempty"`
	Settings     []Edit[string, *Setting]         `json:"settings,omitempty"`
	LUNHistories []Edit[LUNAddress, *LUNHistory]  `json:"lun_histories,omitempty"`

	// Owned has the epoch of each volume whose reservations change: what its owner decided does not take effect under the next one.
	Owned []Owned `json:"owned,omitempty"`
	// Level raises State.Level.
	Level uint8 `json:"level,omitempty"`
	// Format4 accompanies a Level of LevelFormat4 or more. See State.Format4.
	Format4 bool `json:"format4,omitempty"`
	// Format5 does the same for LevelFormat5.
	Format5 bool `json:"format5,omitempty"`
	// Format6 does the same for LevelFormat6.
	Format6 bool `json:"format6,omitempty"`
	// Format7 does the same for LevelFormat7.
	Format7 bool `json:"format7,omitempty"`
	// Format8 does the same for LevelFormat8.
	Format8 bool `json:"format8,omitempty"`
	// Format9 does the same for LevelFormat9.
	Format9 bool `json:"format9,omitempty"`
}

// Owned is a volume in an epoch.
type Owned struct {
	Volume uuid.UUID `json:"volume"`
	Epoch  uint64    `json:"epoch"`
}

// Diff returns the update that makes next, a changed Draft of s, of s; nil if nothing differs. Leases and configurations have commands of
// their own, and are not compared.
func (s *State) Diff(next *State) (*Update, error) {
	var u Update
	var errs [9]error
	u.Nodes, errs[0] = diff(s.Nodes, next.Nodes)
	u.Authorities, errs[1] = diff(s.Authorities, next.Authorities)
	u.Tokens, errs[2] = diff(s.Tokens, next.Tokens)
	u.Volumes, errs[3] = diff(s.Volumes, next.Volumes)
	u.Reservations, errs[4] = diff(s.Reservations, next.Reservations)
	u.Targets, errs[5] = diff(s.Targets, next.Targets)
	u.Buckets, errs[6] = diff(s.Buckets, next.Buckets)
	u.Settings, errs[7] = diff(s.Settings, next.Settings)
	u.LUNHistories, errs[8] = diff(s.LUNHistories, next.LUNHistories)
	if err := errors.Join(errs[:]...); err != nil {
		return nil, err
	}
	for _, e := range u.Reservations {
		if c := s.Configuration(e.Key); c != nil {
			u.Owned = append(u.Owned, Owned{e.Key, c.Epoch})
		}
	}
	for _, e := range u.Volumes { // a new owner may already have uploaded to the old bucket
		if was, is := s.Volume(e.Key), next.Volume(e.Key); was != nil && is != nil && was.Bucket != is.Bucket {
			u.Owned = append(u.Owned, Owned{e.Key, s.Configuration(e.Key).Epoch})
		}
	}
	if next.Level > s.Level {
		u.Level, u.Format4, u.Format5 = next.Level, next.Level >= LevelFormat4, next.Level >= LevelFormat5
		u.Format6, u.Format7, u.Format8 = next.Level >= LevelFormat6, next.Level >= LevelFormat7, next.Level >= LevelFormat8
		u.Format9 = next.Level >= LevelFormat9
	}
	if u.Level == 0 && len(u.Nodes)+len(u.Authorities)+len(u.Tokens)+len(u.Volumes)+len(u.Reservations)+len(u.Targets)+len(u.Buckets)+len(u.Settings)+len(u.LUNHistories) == 0 {
		return nil, nil
	}
	return &u, nil
}

// update edits a copy of old that still shares its tables.
func (s *State) update(old *State, u *Update, index uint64) error {
	for _, o := range u.Owned {
		if c := old.Configuration(o.Volume); c != nil && c.Epoch != o.Epoch {
			return conflict("volume %s has another owner", o.Volume)
		}
	}
	for _, err := range []error{
		edit(&s.Nodes, u.Nodes, index),
		edit(&s.Authorities, u.Authorities, index),
		edit(&s.Tokens, u.Tokens, index),
		edit(&s.Volumes, u.Volumes, index),
		edit(&s.Reservations, u.Reservations, index),
		edit(&s.Targets, u.Targets, index),
		edit(&s.Buckets, u.Buckets, index),
		edit(&s.Settings, u.Settings, index),
		edit(&s.LUNHistories, u.LUNHistories, index),
	} {
		if err != nil {
			return err
		}
	}
	if len(u.Nodes) > 0 {
		s.Leases = slices.Clone(s.Leases)
	}
	if slices.ContainsFunc(u.Volumes, func(e Edit[uuid.UUID, *Volume]) bool { return e.Expect == 0 || e.Record == nil }) {
		s.Configurations, s.Reservations = slices.Clone(s.Configurations), slices.Clone(s.Reservations)
	}
	for _, e := range u.Nodes {
		if err := s.nodeEdited(old.Node(e.Key), s.Node(e.Key)); err != nil {
			return err
		}
	}
	for _, e := range u.Volumes {
		if err := s.volumeEdited(old.Volume(e.Key), s.Volume(e.Key)); err != nil {
			return err
		}
	}
	s.Level = max(s.Level, u.Level)
	s.Format4, s.Format5, s.Format6 = s.Level >= LevelFormat4, s.Level >= LevelFormat5, s.Level >= LevelFormat6
	s.Format7, s.Format8, s.Format9 = s.Level >= LevelFormat7, s.Level >= LevelFormat8, s.Level >= LevelFormat9
	if s.editsHold(u) {
		return nil
	}
	return s.Check()
}

// nodeEdited holds an edit of a node to what may change.
func (s *State) nodeEdited(was, is *Node) error {
	switch {
	case is == nil:
		return refused("node %s cannot be forgotten: it is set to %q", was.ID, Gone)
	case was != nil && was.State == Gone && (is.State != Gone || is.Server != uuid.Nil):
		return refused("node %s was removed: the machine can join as a new node", was.ID)
	case was != nil && (was.Group != is.Group || string(was.Key) != string(is.Key)):
		return refused("node %s cannot change its key or portal group", was.ID)
	}
	if was == nil { // the record came with the command: it is nobody else's yet
		is.Group = s.freeGroup()
	}
	if is.State == Gone {
		Delete(&s.Leases, is.ID)
	}
	return nil
}

// freeGroup returns the lowest portal group tag that no node ever had, or 0.
func (s *State) freeGroup() uint16 {
	taken := make(map[uint16]bool)
	for _, n := range s.Nodes {
		taken[n.Group] = true
	}
	for tag := uint16(1); tag != 0; tag++ {
		if !taken[tag] {
			return tag
		}
	}
	return 0
}

// volumeEdited holds an edit of a volume to what may change. A new volume begins with one replica; one that goes takes all that is about it along.
func (s *State) volumeEdited(was, is *Volume) error {
	switch {
	case is == nil:
		Delete(&s.Configurations, was.ID)
		Delete(&s.Reservations, was.ID)
		return nil
	case was != nil && was.FirstEpoch != is.FirstEpoch:
		return refused("volume %s cannot change its first epoch", is.Name)
	case was != nil:
		return nil
	case is.FirstEpoch == 0 || len(is.Placement) == 0:
		return refused("volume %s has no first epoch or no placement", is.Name)
	}
	owner := is.Placement[0]
	l := s.Lease(owner)
	if l == nil || l.Expired {
		return refused("node %s cannot create volume %s: it has no lease", owner, is.Name)
	}
	Put(&s.Configurations, &Configuration{Volume: is.ID, Version: 1, Epoch: is.FirstEpoch, Owner: owner,
		InSync: []Member{{Node: owner, Incarnation: l.Journal, Journal: l.Journal}}, Replicas: slices.Clone(is.Placement[:1])})
	return nil
}
