package tier

import (
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
)

// Hosts' reads of hot data are served from blocks in memory (T14). The disk and the pool learn of those
// hits later, because their indexes have node-wide locks.

const (
	// reportEvery is how often a block's hits are reported at most, and how long a report may wait.
	reportEvery = time.Second
	// reportBatch reports are made at once, without waiting for reportEvery.
	reportBatch = 1024
)

// memoryHits lists the reads from memory that the disk and the pool have yet to count.
type memoryHits struct {
	pending, spare []extent.Extent
	timer          *time.Timer
}

// roundOf numbers the periods of reportEvery, from 1.
func roundOf(now time.Time) uint32 { return uint32(now.UnixNano()/int64(reportEvery)) | 1<<31 }

// blocksOf returns the namespace of an extent's hot blocks. Unlike diskFor, it takes no lock.
func (t *Tier) blocksOf(x *extent.Extent) *readcache.DiskVolume {
	if s := t.image(); s.holds(x) {
		return s.disk
	}
	return t.disk
}

// Lend appends the memory of an extent of the home map to bufs, if all of it is hot. It takes no
// node-wide lock, and never waits.
func (t *Tier) Lend(loan *readcache.Loan, x *extent.Extent, bufs [][]byte) ([][]byte, bool) {
	return loan.Add(t.blocksOf(x), x.Start, x.Sectors, t.versionOf(x), bufs)
}

// Lent takes the place of Start for a read of n bytes at off, once Lend has supplied all data of its plan.
func (t *Tier) Lent(loan *readcache.Loan, plan []extent.Extent, off, n int64) {
	now := time.Now()
	t.hostMu.Lock()
	_, began, scan := t.followLocked(now, off, n)
	report := !scan && loan.Touch(roundOf(now))
	var sectors, lines uint64
	for i := range plan {
		if x := &plan[i]; x.Kind != extent.Zero {
			sectors += x.Sectors
			lines += (x.End()-1)/readcache.LineSectors - x.Start/readcache.LineSectors + 1
			if report {
				t.deferHitLocked(x)
			}
		}
	}
	t.hostMu.Unlock()
	if began {
		t.set.saver.Wake()
	}
	t.env.Activity.Add(1)
	t.hits.Add(int64(sectors) * work.SectorBytes)
	t.node.Memory.CountMemoryHits(int(lines))
}

func (t *Tier) deferHitLocked(x *extent.Extent) {
	h := &t.memoryHits
	if len(h.pending) >= 4*reportBatch { // the reports are stalled, and the next round repeats this one
		return
	}
	h.pending = append(h.pending, *x)
	switch {
	case h.timer == nil:
		h.timer = time.AfterFunc(reportEvery, func() { t.node.spawn(t.reportHits) })
	case len(h.pending) == 1:
		h.timer.Reset(reportEvery)
	case len(h.pending) == reportBatch:
		h.timer.Reset(0)
	}
}

// reportHits counts the pending hits.
func (t *Tier) reportHits() {
	h := &t.memoryHits
	t.hostMu.Lock()
	hits := h.pending
	h.pending, h.spare = h.spare[:0], nil
	t.hostMu.Unlock()
	for i := range hits {
		t.countHit(&hits[i])
	}
	t.hostMu.Lock()
	h.spare = hits
	t.hostMu.Unlock()
}

// countHit ranks an extent on the disk and in the pool as if a host had read it there.
func (t *Tier) countHit(x *extent.Extent) {
	t.diskFor(x).CountRead(x.Start, x.Sectors)
	t.node.pool.CountRead(t.env.ID, x.Start, x.Sectors)
}

// fromBlocks copies the hot parts of a host's read that could not be lent as a whole.
func (t *Tier) fromBlocks(r *Request) {
	for i := range r.pieces {
		x, piece := &r.parts[i], &r.pieces[i]
		if r.loan.Recall(t.blocksOf(x), piece); !piece.Found {
			continue
		}
		report := !r.scan && r.loan.Touch(roundOf(time.Now()))
		r.loan.Release()
		t.node.Memory.CountMemoryHits(1)
		if report {
			t.countHit(x)
		}
	}
}

// retain offers the pieces that a host's read has found on the disk or in the pool to the memory. Only
// those have been verified against their version.
func (t *Tier) retain(parts []extent.Extent, pieces []readcache.Piece) {
	for i := 0; i < len(pieces); i++ {
		p, x := pieces[i], &parts[i]
		if !p.Found {
			continue
		}
		// A frame of the object may end within a block.
		for ; i+1 < len(pieces) && continues(&p, &pieces[i+1]); i++ {
			p.Data = p.Data[:len(p.Data)+len(pieces[i+1].Data)]
		}
		t.blocksOf(x).Retain(p)
	}
}

// continues reports whether next was found, and follows p in its line, its version and its buffer.
func continues(p, next *readcache.Piece) bool {
	end, spare := p.Sector+uint64(len(p.Data))/work.SectorBytes, p.Data[len(p.Data):cap(p.Data)]
	adjacent := next.Sector == end && end%readcache.LineSectors != 0 && len(spare) >= len(next.Data)
	return adjacent && next.Found && next.Version == p.Version && &spare[0] == &next.Data[0]
}
