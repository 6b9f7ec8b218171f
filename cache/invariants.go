package cache

import "github.com/isergate/isergate/internal/invariants"

// assertTakenLocked follows each grant. A replay or a lowered limit may leave the budget exceeded,
// but then nothing is granted.
func (b *budget) assertTakenLocked() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("C7, C2b: 0 <= bytes taken <= budget", 0, b.used, b.limit)
}

func (b *budget) assertReturnedLocked() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("C7, C2b: 0 <= bytes still taken", 0, b.used)
	invariants.True("C7: no writer waits for bytes that are free", b.head == nil || !b.fitsLocked(b.head.n))
}

func (o *op) assertHeld() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("C10b: 1 <= holders of a record <= 2", 1, o.holders.Load(), 2)
}

func (p *payload) assertHeld() {
	if !invariants.Enabled {
		return
	}
	invariants.Ordered("C10: 1 <= holders of a payload in use", 1, p.holders.Load())
}

// assertClean precedes the advance of the object watermark to lsn.
func (v *Volume) assertClean(lsn LSN) {
	if !invariants.Enabled {
		return
	}
	if first, queued := v.destage.First(); queued && !v.replicated { // a replica may receive what the bucket has
		invariants.Ordered("C3: object watermark + 1 <= first dirty LSN", lsn+1, LSN(first))
	}
}

// assertReached precedes the answer to a write that has waited for its level. A replicated volume may
// lose its owner at any moment, and then cuts its log; package replication checks its watermarks.
func (v *Volume) assertReached(lsn LSN) {
	if !invariants.Enabled || v.replicated {
		return
	}
	invariants.Ordered("C1: acknowledged LSN <= local watermark", lsn, v.local.get().LSN)
}

// assertReleasable precedes the release of the volume's records in the segments up to gen.
func (v *Volume) assertReleasable(gen uint64) {
	if !invariants.Enabled {
		return
	}
	lsn, _ := v.segs.upTo(gen)
	invariants.Ordered("C5: released LSN <= object watermark", lsn, v.object.get().LSN)
	if saved := v.home.Saved(); !v.replicated && !saved.Loading { // a replica may have begun to reload its map
		invariants.Ordered("C5: released LSN <= LSN of the saved map", lsn, LSN(saved.LSN))
	}
}
