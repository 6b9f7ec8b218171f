package readcache

const (
	// closedLoans is added to blockIndex.lent at Close, and exceeds every limit.
	closedLoans = 1 << 62
	// smallLoanBytes is the largest loan that may use the last quarter of the limit.
	smallLoanBytes = 64 << 10
)

// Loan holds hot blocks in the memory of a Cache, which does not change them until Release. No method
// takes a lock. The zero value is empty, and can be used again after Release. One goroutine at a time
// uses it.
type Loan struct {
	c     *Cache
	bytes int64
	runs  []cellRun
}

type cellRun struct{ from, to uint32 }

// enter counts a use of cells, unless the total would reach limit. The memory stays mapped until leaveLoan.
func (c *Cache) enter(bytes, limit int64) bool {
	if c.blocks.lent.Add(bytes) < limit {
		return true
	}
	c.leaveLoan(bytes)
	return false
}

func (c *Cache) leaveLoan(bytes int64) {
	if c.blocks.lent.Add(-bytes) != closedLoans {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for i := len(c.blocks.frames) - 1; i >= 0; i-- {
		c.returnFrameLocked(i) // no cell has readers
	}
}

// Begin prepares an empty loan for a read of so many bytes. All loans together may hold half of the
// memory, and large ones three eighths, so hosts that stop responding cannot block the replacement of
// blocks. Beyond that, Begin returns false, and the caller copies the data with Recall.
func (l *Loan) Begin(c *Cache, bytes int64) bool {
	limit := int64(len(c.frames)) * ChunkSize / 2
	if bytes > smallLoanBytes {
		limit -= limit / 4
	}
	return l.begin(c, bytes, limit)
}

func (l *Loan) begin(c *Cache, bytes, limit int64) bool {
	if !c.enter(bytes, limit) {
		return false
	}
	l.c, l.bytes = c, bytes
	return true
}

// Active reports whether the loan has begun and is not released yet.
func (l *Loan) Active() bool { return l.c != nil }

// Add appends the memory of n sectors from start on to bufs. It returns false unless all of them are
// hot in that version; the caller then releases the loan.
func (l *Loan) Add(v *DiskVolume, start, n, version uint64, bufs [][]byte) ([][]byte, bool) {
	x := &l.c.blocks
	key, last := v.blockKey(start), (start+n-1)/blockSectors-start/blockSectors
	skip, left := int(start%blockSectors)*sectorBytes, int(n)*sectorBytes
	for end := key + last + 1; key < end; skip = 0 {
		from := x.find(key)
		to := from
		for to != 0 && int(to) < len(x.cells) && key < end && x.cells[to].pin(key, version) {
			to, key = to+1, key+1
		}
		if to == from {
			return bufs, false
		}
		l.runs = append(l.runs, cellRun{from, to})
		size := min(int(to-from)*blockBytes-skip, left)
		bufs, left = append(bufs, l.c.memory[int(from-1)*blockBytes+skip:][:size:size]), left-size
	}
	return bufs, true
}

// Touch protects the loan's blocks from eviction for a while. It reports whether that is the first call
// for one of them in this round, which the caller numbers from 1.
func (l *Loan) Touch(round uint32) (first bool) {
	for _, r := range l.runs {
		for n := r.from; n < r.to; n++ {
			e := &l.c.blocks.cells[n]
			if reuse := e.reuse.Load(); reuse < maxFreq {
				e.reuse.Store(reuse + 1)
			}
			if e.round.Load() != round {
				e.round.Store(round)
				first = true
			}
		}
	}
	return first
}

// Release ends the loan, if it is active. Nothing may read its memory afterwards.
func (l *Loan) Release() {
	c := l.c
	if c == nil {
		return
	}
	for _, r := range l.runs {
		for n := r.from; n < r.to; n++ {
			c.blocks.cells[n].pins.Add(-1)
		}
	}
	l.c, l.runs = nil, l.runs[:0]
	c.leaveLoan(l.bytes)
}

// Recall copies a piece from the hot blocks, and sets its Found. If it is found, the caller releases l,
// which must have been empty.
func (l *Loan) Recall(v *DiskVolume, p *Piece) {
	p.Found = false
	if c := v.d.c; c.blocks.find(v.blockKey(p.Sector)) == 0 || !l.begin(c, 1, closedLoans) {
		return
	}
	var room [cellsPerFrame][]byte
	bufs, found := l.Add(v, p.Sector, p.end()-p.Sector, p.Version, room[:0])
	if p.Found = found; !found {
		l.Release()
		return
	}
	into := p.Data
	for _, b := range bufs {
		into = into[copy(into, b):]
	}
}
