package mirrors

import (
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/mirror"
)

// Faults lists this node's volumes that have archived objects in a mirror.
func (s *Service) Faults() (all []api.Fault) {
	for _, m := range s.Set.All() {
		for _, id := range m.Archived() {
			all = append(all, api.Fault{Type: "mirror_archived", Volume: id.String(), Mirror: m.Name, Bucket: m.To.URL(), Text: "the mirror has archived objects"})
		}
	}
	return all
}

// Ended reports whether this node has evidence that one of any node's Faults is over.
func (s *Service) Ended(f api.Fault, v *catalog.Volume) bool {
	state := s.State()
	if entry := state.Mirror(f.Mirror); entry == nil || entry.URL != f.Bucket || entry.Source != v.Bucket {
		return true
	}
	m := s.Find(f.Mirror)
	return m != nil && m.Readable(v.ID)
}

// Undecided returns the IDs of the problems that Health cannot rule out yet.
func (s *Service) Undecided() (ids []string) {
	for _, m := range s.Set.All() {
		rule, withheld := m.Unchecked()
		if rule && m.Duty() != mirror.Inactive {
			ids = append(ids, string(api.ProblemMirrorBehind)+":"+m.Name+":lifecycle")
		}
		if withheld {
			ids = append(ids, string(api.ProblemPurgeWithheld)+":"+m.Name)
		}
	}
	return ids
}
