package audit

import (
	"cmp"
	"slices"

	"github.com/isergate/isergate/gateway/api"
)

const (
	latestEntries  = 1000
	earlierEntries = 1000
)

// view is the part of the log that the API shows: the latest entries, and a selection of earlier
// ones. The selection is shared evenly among kinds, so a flood displaces only entries like its own.
type view struct {
	added   int
	latest  []numbered
	earlier map[kind][]numbered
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
	if v.latest = append(v.latest, numbered{v.added, e}); len(v.latest) <= latestEntries {
		return
	}
	if v.earlier == nil {
		v.earlier = map[kind][]numbered{}
	}
	old := v.latest[0]
	k := kind{old.Principal, old.Action, old.Outcome == "ok" && !old.AlreadyAbsent}
	v.latest, v.earlier[k] = v.latest[1:], append(v.earlier[k], old)
	if v.added <= latestEntries+earlierEntries {
		return
	}
	for other, list := range v.earlier { // find the most frequent kind, or the oldest of those
		if most := v.earlier[k]; len(list) > len(most) || len(list) == len(most) && list[0].number < most[0].number {
			k = other
		}
	}
	if v.earlier[k] = v.earlier[k][1:]; len(v.earlier[k]) == 0 {
		delete(v.earlier, k)
	}
}

// entries returns the view, newest last.
func (v *view) entries() []api.AuditEntry {
	all := slices.Clone(v.latest)
	for _, list := range v.earlier {
		all = append(all, list...)
	}
	slices.SortFunc(all, func(a, b numbered) int { return cmp.Compare(a.number, b.number) })
	entries := make([]api.AuditEntry, len(all))
	for i, e := range all {
		entries[i] = e.AuditEntry
	}
	return entries
}
