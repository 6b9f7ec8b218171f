package cache

import "github.com/isergate/isergate/cache/internal/destage"

// minBacklog is the least backlog that is worth a larger bucket. One builder compresses it in
// under a second.
const minBacklog = 64 << 20

var _ destage.Backlogger = destageHost{}

// Backlogged reports whether half of the dirty budget is used, or three quarters of the journal.
func (h destageHost) Backlogged() bool {
	dirty, limit, _ := h.v.budget.usage()
	used, capacity := h.v.e.journal.Usage()
	return dirty > max(limit/2, minBacklog) || used > max(capacity/4*3, minBacklog)
}
