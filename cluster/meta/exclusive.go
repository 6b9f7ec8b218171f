package meta

import "github.com/google/uuid"

// checkExclusive refuses a second LUN of a volume that has an exclusive one. Mappings at different
// targets edit different records, so their revisions do not conflict.
func (s *State) checkExclusive() error {
	exclusive := map[uuid.UUID]*LUN{}
	for _, t := range s.Targets {
		for i := range t.LUNs {
			if l := &t.LUNs[i]; l.Exclusive {
				exclusive[l.Volume] = l
			}
		}
	}
	if len(exclusive) == 0 {
		return nil
	}
	for _, t := range s.Targets {
		for i := range t.LUNs {
			l := &t.LUNs[i]
			if holder := exclusive[l.Volume]; holder != nil && holder != l && l.Snapshot.ID == uuid.Nil {
				return refused("volume %s is attached exclusively, and cannot have a second LUN", l.Volume)
			}
		}
	}
	return nil
}

// sharesExclusive reports whether a LUN of t and another LUN have the same volume, and one of them
// is exclusive. Otherwise t cannot be why checkExclusive fails.
func (s *State) sharesExclusive(t *Target) bool {
	type use struct {
		luns      int
		exclusive bool
	}
	uses := make(map[uuid.UUID]use, len(t.LUNs))
	for _, l := range t.LUNs {
		uses[l.Volume] = use{}
	}
	for _, other := range s.Targets {
		for i := range other.LUNs {
			l := &other.LUNs[i]
			if u, ok := uses[l.Volume]; ok {
				if u = (use{u.luns + 1, u.exclusive || l.Exclusive}); u.luns > 1 && u.exclusive {
					return true
				}
				uses[l.Volume] = u
			}
		}
	}
	return false
}
