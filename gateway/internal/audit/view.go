package audit

import (
	"cmp"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

const (
	latestEntries  = 1000
	earlierEntries = 1000
	refusedEntries = 500
)

// view is the part of the log that the API shows: the latest entries, and a selection of earlier
// ones. Refusals have a selection of their own, so they displace no other entry.
type view struct {
	added            int
	latest           []numbered
	earlier, refused selection
}

// selection is shared evenly among kinds, so a flood displaces only entries like its own.
type selection struct {
	size  int
	kinds map[kind][]numbered
}

type numbered struct {
	number int
	api.AuditEntry
}

type kind struct {
	principal, action string
	effective         bool
}

func (v *view) add(e api.AuditEntry) {
	v.added++
	if isRefusal(e) {
		v.refused.add(kind{principal: e.Principal}, numbered{v.added, e}, refusedEntries)
		return
	}
	if v.latest = append(v.latest, numbered{v.added, e}); len(v.latest) > latestEntries {
		old := v.latest[0]
		v.latest = v.latest[1:]
		v.earlier.add(kind{old.Principal, old.Action, old.Outcome == "ok" && !old.AlreadyAbsent}, old, earlierEntries)
	}
}

func (s *selection) add(k kind, e numbered, limit int) {
	if s.kinds == nil {
		s.kinds = map[kind][]numbered{}
	}
	if s.kinds[k] = append(s.kinds[k], e); s.size < limit {
		s.size++
		return
	}
	for other, list := range s.kinds { // find the most frequent kind, or the oldest of those
		if most := s.kinds[k]; len(list) > len(most) || len(list) == len(most) && list[0].number < most[0].number {
			k = other
		}
	}
	if s.kinds[k] = s.kinds[k][1:]; len(s.kinds[k]) == 0 {
		delete(s.kinds, k)
	}
}

// entries returns the view, newest last.
func (v *view) entries() []api.AuditEntry {
	all := slices.Clone(v.latest)
	for _, s := range []selection{v.earlier, v.refused} {
		for _, list := range s.kinds {
			all = append(all, list...)
		}
	}
	slices.SortFunc(all, func(a, b numbered) int { return cmp.Compare(a.number, b.number) })
	entries := make([]api.AuditEntry, len(all))
	for i, e := range all {
		entries[i] = e.AuditEntry
	}
	return entries
}
