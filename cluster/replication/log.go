package replication

import (
	"math"
	"slices"
	"sort"
)

// Record is what the protocol knows of a record of the journal.
type Record struct {
	Epoch Epoch  // in which it was first written
	LSN   LSN    // likewise
	Bytes uint32 // that it takes of a window
	Sum   uint32 // of its content, wherever it is; 0 for a fence record
	Data  any    // the driver's; nil for a fence record that this node makes: it begins an epoch, and changes no data
}

// Span is what one owner wrote of a log: from its fence record to where the next span begins.
type Span struct {
	Epoch Epoch
	First LSN
}

// Lineage tells an owner's log from all others: two logs that have a record of the same epoch and LSN are the same up to
// there. The last span has no end, so a lineage holds as long as its owner's epoch, however late it is read.
type Lineage struct {
	Base  LSN    // the owner's journal has the records behind it
	Spans []Span // oldest first, from the one that Base is in
}

// last returns the last LSN that the owner's log has of an epoch.
func (l *Lineage) last(e Epoch) (LSN, bool) {
	for i, s := range l.Spans {
		switch {
		case s.Epoch != e:
		case i+1 < len(l.Spans):
			return l.Spans[i+1].First - 1, true
		default:
			return math.MaxUint64, true
		}
	}
	return 0, false
}

// epochAt returns the epoch of a record; 0 before the first span.
func epochAt(spans []Span, at LSN) Epoch {
	for i := len(spans) - 1; i >= 0; i-- {
		if spans[i].First <= at {
			return spans[i].Epoch
		}
	}
	return 0
}

// Log says which records a node's journal holds of a volume, in 16 bytes for each. The zero value is the log of a new volume.
type Log struct {
	base  LSN      // what is up to here was given up: it is in the node's copy of the volume
	spans []Span   // the first one is that of base
	recs  []logged // from base+1 on
	given uint64   // bytes of all records up to base
}

type logged struct {
	bytes uint64 // of all records up to this one
	sum   uint32
}

// newLog returns an empty log that goes on behind base, a record of epoch e.
func newLog(base LSN, e Epoch) Log {
	l := Log{base: base}
	l.begin(e)
	return l
}

// begin says what epoch the record at base is of.
func (l *Log) begin(e Epoch) {
	if e != 0 && epochAt(l.spans, l.base) == 0 {
		if len(l.spans) > 0 && l.spans[0].Epoch == e {
			l.spans[0].First = l.base
		} else {
			l.spans = slices.Insert(l.spans, 0, Span{e, l.base})
		}
	}
}

// Base returns the LSN behind which the log begins.
func (l *Log) Base() LSN { return l.base }

// End returns the LSN of the last record.
func (l *Log) End() LSN { return l.base + LSN(len(l.recs)) }

// add puts a record in its place, instead of all that was there and behind it. One that follows nothing begins the log.
func (l *Log) add(r Record) {
	switch {
	case r.LSN <= l.base:
		return
	case r.LSN > l.End()+1:
		*l = Log{base: r.LSN - 1}
	}
	l.cut(r.LSN - 1)
	if epochAt(l.spans, r.LSN) != r.Epoch {
		l.spans = append(l.spans, Span{r.Epoch, r.LSN})
	}
	l.recs = append(l.recs, logged{l.upTo(l.End()) + uint64(r.Bytes), r.Sum})
}

// cut drops the records behind at.
func (l *Log) cut(at LSN) {
	if at = max(at, l.base); at >= l.End() {
		return
	}
	l.recs = l.recs[:at-l.base]
	for n := len(l.spans); n > 0 && l.spans[n-1].First > at; n-- {
		l.spans = l.spans[:n-1]
	}
}

// release drops the records up to at.
func (l *Log) release(at LSN) {
	if at = min(at, l.End()); at <= l.base {
		return
	}
	l.given = l.upTo(at)
	l.recs = l.recs[at-l.base:]
	l.base = at
	for len(l.spans) > 1 && l.spans[1].First <= at {
		l.spans = l.spans[1:]
	}
}

// upTo returns the bytes of all records up to at.
func (l *Log) upTo(at LSN) uint64 {
	if at <= l.base {
		return l.given
	}
	return l.recs[at-l.base-1].bytes
}

// fit returns the last of the records behind after that together take at most so many bytes; after if there is none.
func (l *Log) fit(after LSN, bytes uint64) LSN {
	from, first := l.upTo(after), int(after-l.base)
	return after + LSN(sort.Search(len(l.recs)-first, func(i int) bool { return l.recs[first+i].bytes-from > bytes }))
}

// sum returns the sum of a record; 0 if the log does not have it.
func (l *Log) sum(at LSN) uint32 {
	if at <= l.base || at > l.End() {
		return 0
	}
	return l.recs[at-l.base-1].sum
}

func (l *Log) epoch(at LSN) Epoch { return epochAt(l.spans, at) }

// isFence reports whether the log holds a fence record at an LSN.
func (l *Log) isFence(at LSN) bool {
	return at > l.base && l.epoch(at) != l.epoch(at-1) && l.sum(at) == 0
}

func (l *Log) lineage() Lineage { return Lineage{l.base, slices.Clone(l.spans)} }

// common returns the last LSN up to which the log and that of an owner are the same. If that is below the owner's Base, the owner's journal
// does not have all that follows.
func (l *Log) common(o *Lineage) LSN {
	end := l.End()
	for i := len(l.spans) - 1; i >= 0; i-- {
		if last, both := o.last(l.spans[i].Epoch); both {
			return min(end, last)
		}
		end = l.spans[i].First - 1
	}
	return 0 // where all begin
}
