package events

import (
	"slices"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
)

// history is the latest api.KeptEvents events, and as many warnings and errors from before them.
type history struct {
	older, latest []cache.Event // oldest first
}

// add makes room among the older events at the expense of the most frequent type. A failover with
// a warning for each of 1,000 volumes therefore displaces little else.
func (h *history) add(e cache.Event) {
	if h.latest = append(h.latest, e); len(h.latest) <= api.KeptEvents {
		return
	}
	if e, h.latest = h.latest[0], h.latest[1:]; e.Severity == "info" {
		return
	}
	if h.older = append(h.older, e); len(h.older) <= api.KeptEvents {
		return
	}
	counts, frequent := map[string]int{}, ""
	for _, e := range h.older {
		if counts[e.Type]++; counts[e.Type] > counts[frequent] {
			frequent = e.Type
		}
	}
	i := slices.IndexFunc(h.older, func(e cache.Event) bool { return e.Type == frequent })
	h.older = slices.Delete(h.older, i, i+1)
}
