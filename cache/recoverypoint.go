package cache

import "github.com/isergate/isergate/cache/internal/work"

// askOwners asks once for the upload of the replicas' records in gen, the oldest segment, when the
// journal is half full. Under a long recovery point they would otherwise be spilled, because an
// owner sees only its own journal fill. The caller holds e.reclaiming.
func (e *Engine) askOwners(gen uint64) {
	if used, capacity := e.journal.Usage(); e.opt.OnUploadWanted == nil || e.space.spill.asked > gen || used <= capacity/2 {
		return
	}
	e.space.spill.asked = gen + 1
	_, held := e.holders(gen, true)
	for _, h := range held {
		if h.v == nil || !h.blocks || h.v.policy.Load().RecoveryPoint == 0 {
			continue
		}
		if o := h.v.down.Load(); o != nil && o.State == work.Standby {
			e.opt.OnUploadWanted(h.id)
		}
	}
}
