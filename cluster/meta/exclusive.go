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
