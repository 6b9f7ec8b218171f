package destage

import (
	"iter"
	"slices"
)

// Replayed is the records that a start has found in the journal, in LSN order. It grows without
// copying, and Adopt queues it in place. The zero value is empty.
type Replayed struct{ q records }

// Len returns the number of records.
func (b *Replayed) Len() int { return b.q.len() }

// At returns record i.
func (b *Replayed) At(i int) *Record { return b.q.at(i) }

// Push appends a record.
func (b *Replayed) Push(r Record) { b.q.push(r) }

// All yields the records in order.
func (b *Replayed) All() iter.Seq[*Record] {
	return func(yield func(*Record) bool) {
		for i := 0; i < b.Len() && yield(b.At(i)); i++ {
		}
	}
}

// Copy returns the records as a slice.
func (b *Replayed) Copy() []Record { return b.q.copy(0, b.Len()) }

// Truncate removes the records after lsn.
func (b *Replayed) Truncate(lsn uint64) {
	for q := &b.q; q.n > 0 && q.at(q.n-1).LSN > lsn; q.n-- {
		last := len(q.pieces) - 1
		if q.pieces[last] = q.pieces[last][:len(q.pieces[last])-1]; len(q.pieces[last]) == 0 {
			q.pieces = q.pieces[:last]
		}
	}
}

// Adopt makes the records of b from the i-th on the queue, which must be empty. The caller may still
// read b until uploads begin.
func (d *Destager) Adopt(b *Replayed, i int) {
	if i == b.Len() {
		return
	}
	d.mu.Lock()
	if d.queue.len() > 0 {
		panic("destage: replayed records are adopted behind queued records")
	}
	d.queue = records{pieces: slices.Clone(b.q.pieces), n: b.Len()}
	d.queue.drop(i)
	for ; i < b.Len(); i++ {
		r := b.At(i)
		if d.vacancies.push(r); r.frees() {
			d.freeing = r.LSN
		}
		d.unsent += int64(r.PayloadBytes)
	}
	d.node.setBacklog(d, true)
	d.mu.Unlock()
	d.Wake()
}
