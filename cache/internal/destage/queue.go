package destage

import (
	"time"

	"github.com/isergate/isergate/cache/journal"
)

// MaxObjectRecords bounds the header of an object.
const MaxObjectRecords = 16384

// Add queues records, in LSN order. It wakes the loop only if it has work: a full object, a record
// that is waited for, or the first record, whose age it must watch.
func (d *Destager) Add(recs []Record) {
	if len(recs) == 0 {
		return
	}
	d.mu.Lock()
	due := d.queue.len() == d.sent || d.urgent >= recs[0].LSN
	if d.queue.len() == 0 {
		d.node.setBacklog(d, true)
	}
	before := d.unsent
	for i := range recs {
		d.pushLocked(&recs[i])
		d.unsent += int64(recs[i].PayloadBytes)
	}
	d.env.Written.Add(d.unsent - before)
	due = due || d.fullLocked()
	d.mu.Unlock()
	if due {
		d.Wake()
	}
}

func (d *Destager) pushLocked(r *Record) {
	d.assertNextLocked(r)
	d.vacancies.push(r)
	if d.queue.push(*r); r.frees() {
		d.freeing = r.LSN
	}
}

// fullLocked reports whether the unsent records fill an object.
func (d *Destager) fullLocked() bool {
	return d.unsent >= d.env.MaxObjectBytes || d.queue.len()-d.sent > MaxObjectRecords
}

// Commit allows the upload of a replicated volume's records up to lsn.
func (d *Destager) Commit(lsn uint64) {
	d.mu.Lock()
	d.committed = max(d.committed, lsn)
	starved := d.starved
	d.starved = false
	d.mu.Unlock()
	if starved {
		d.Wake()
	}
}

// Urge asks for everything up to lsn to be sent now.
func (d *Destager) Urge(lsn uint64) {
	d.mu.Lock()
	d.urgent = max(d.urgent, lsn)
	d.mu.Unlock()
	d.Wake()
}

// Oldest returns when the oldest dirty record became durable, or zero if there is none.
func (d *Destager) Oldest() time.Time {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := range d.queue.len() {
		if p := d.queue.at(i); !p.relocates() {
			return p.At
		}
	}
	return time.Time{}
}

// LastWrite returns the LSN that a barrier at lsn must wait for: it skips trailing relocations.
func (d *Destager) LastWrite(lsn uint64) uint64 {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.queue.len() == 0 {
		return lsn
	}
	first := d.queue.at(0).LSN
	for lsn >= first && lsn-first < uint64(d.queue.len()) && d.queue.at(int(lsn-first)).relocates() {
		lsn--
	}
	return lsn
}

// cut takes the next object's records if they fill one, are old enough, or are waited for.
// Otherwise it returns how long to wait; 0 means until the next Wake.
//
// An object stores only its final state. With history, it therefore spans less than a recovery point.
func (d *Destager) cut(pressed, history bool) (recs []Record, wait time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	rest := d.queue.len() - d.sent
	maxAge, _ := d.agesLocked()
	if rest == 0 {
		return nil, 0
	}
	first := d.queue.at(d.sent)
	if d.env.Replicated {
		if d.committed < first.LSN {
			d.starved = true
			return nil, 0
		}
		rest = min(rest, int(d.committed-first.LSN)+1)
	}
	age := time.Since(first.At)
	due := pressed || age >= maxAge || d.urgent >= first.LSN
	if !due && !d.fullLocked() {
		return nil, maxAge - age
	}
	var bytes int64
	n, dated := 0, first.Time
	span := max(d.settings.RecoveryPoint, maxAge)
	most := d.objectBytesLocked()
	for n < rest && n < MaxObjectRecords {
		p := d.queue.at(d.sent + n)
		b := int64(p.PayloadBytes)
		if n > 0 && (bytes+b > most || first.alone() || p.alone()) {
			break
		}
		if p.Time < dated { // the history must see a step back of the clock
			break
		}
		if history && n > 0 && time.Duration(p.Time-first.Time) >= span {
			break
		}
		bytes, dated = bytes+b, p.Time
		n++
	}
	awaitsCommit := n == rest && n < MaxObjectRecords && bytes < most
	if !due && awaitsCommit { // the records that fill the object are still on their way to the replicas
		d.starved = true
		return nil, maxAge - age
	}
	return d.takeLocked(n), 0
}

// takeLocked marks the next n records as sent, and returns them.
func (d *Destager) takeLocked(n int) []Record {
	recs := d.queue.copy(d.sent, n)
	d.sent += n
	for _, p := range recs {
		d.unsent -= int64(p.PayloadBytes)
	}
	d.assertSentLocked(recs)
	return recs
}

// Drop removes and returns the records up to lsn, sent or not, because the bucket has them.
func (d *Destager) Drop(lsn uint64) (recs []Record, charge int64) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := 0
	for ; n < d.queue.len() && d.queue.at(n).LSN <= lsn; n++ {
		charge += d.queue.at(n).Charge
		if n >= d.sent {
			d.unsent -= int64(d.queue.at(n).PayloadBytes)
		}
	}
	recs = d.queue.copy(0, n)
	d.queue.drop(n)
	d.vacancies.drop(lsn)
	d.uplink.drop(lsn)
	d.sent = max(0, d.sent-n)
	if d.freeing <= lsn {
		d.freeing = 0
	}
	d.drained.Add(charge)
	d.node.setBacklog(d, d.queue.len() > 0)
	d.assertQueueLocked()
	return recs, charge
}

// Drained returns the charge of all records that Drop has removed.
func (d *Destager) Drained() int64 { return d.drained.Load() }

// Truncate removes the records after lsn. If there were any, it returns the remaining records and the
// charge of the removed ones. A former owner may have sent some, and not have called Reset yet.
func (d *Destager) Truncate(lsn uint64) (kept []Record, charge int64, changed bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	n := d.queue.len()
	for ; n > 0 && d.queue.at(n-1).LSN > lsn; n-- {
		charge += d.queue.at(n - 1).Charge
		if n > d.sent {
			d.unsent -= int64(d.queue.at(n - 1).PayloadBytes)
		}
	}
	d.sent = min(d.sent, n)
	if n == d.queue.len() {
		return nil, 0, false
	}
	kept = d.queue.copy(0, n)
	d.queue, d.freeing, d.vacancies = records{}, 0, vacancies{}
	for i := range kept {
		d.pushLocked(&kept[i])
	}
	d.node.setBacklog(d, n > 0)
	d.assertQueueLocked()
	return kept, charge, true
}

// First returns the LSN of the oldest record, or false if the queue is empty.
func (d *Destager) First() (uint64, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.queue.len() == 0 {
		return 0, false
	}
	return d.queue.at(0).LSN, true
}

// Find returns a queued record.
func (d *Destager) Find(lsn uint64) (Record, bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.queue.len() > 0 {
		if first := d.queue.at(0).LSN; lsn >= first && lsn-first < uint64(d.queue.len()) {
			return *d.queue.at(int(lsn - first)), true
		}
	}
	return Record{}, false
}

// Check calls f, with the queue locked, for the records up to lsn. It returns f's first error.
func (d *Destager) Check(lsn uint64, f func(*journal.Record) error) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	for i := 0; i < d.queue.len() && d.queue.at(i).LSN <= lsn; i++ {
		if err := f(&d.queue.at(i).Record); err != nil {
			return err
		}
	}
	return nil
}
