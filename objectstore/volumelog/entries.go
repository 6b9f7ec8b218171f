package volumelog

import (
	"cmp"
	"errors"
	"iter"
	"math"
	"math/bits"
)

// entrySeq yields entries that ascend and do not overlap. An error ends it.
type entrySeq = iter.Seq2[Entry, error]

// errStopped ends a visit whose consumer wants no more.
var errStopped = errors.New("volumelog: iteration stopped")

// entriesFrom makes a sequence of a function that visits entries.
func entriesFrom(each func(visit func(Entry) error) error) entrySeq {
	return func(yield func(Entry, error) bool) {
		err := each(func(e Entry) error {
			if !yield(e, nil) {
				return errStopped
			}
			return nil
		})
		if err != nil && err != errStopped {
			yield(Entry{}, err)
		}
	}
}

func (e *Entry) end() uint64 { return e.Offset + e.Length }

// part returns the piece of e between two offsets within it.
func (e Entry) part(from, to uint64) Entry {
	if e.Kind == ExtentData {
		e.Location = e.Location.Add(from - e.Offset)
	}
	e.Offset, e.Length = from, to-from
	return e
}

func (e *Entry) continuedBy(next *Entry) bool {
	return e.LSN == next.LSN && e.end() == next.Offset && e.part(next.Offset, next.end()) == *next
}

func zeros(from, to uint64) Entry { return Entry{Kind: ExtentZero, Offset: from, Length: to - from} }

// entryCursor reads a sequence on demand.
type entryCursor struct {
	Entry       // at the largest offset once the sequence has ended
	err   error // that ended it
	next  func() (Entry, error, bool)
	stop  func()
}

func newEntryCursor(entries entrySeq) *entryCursor {
	c := new(entryCursor)
	c.next, c.stop = iter.Pull2(entries)
	c.advance()
	return c
}

func (c *entryCursor) advance() {
	var ok bool
	if c.Entry, c.err, ok = c.next(); !ok || c.err != nil {
		c.Entry = Entry{Offset: math.MaxUint64}
	}
}

// seek moves to the first entry that ends after pos.
func (c *entryCursor) seek(pos uint64) {
	for c.end() <= pos {
		c.advance()
	}
}

// overlay yields the entries of upper, and what they leave uncovered of lower.
func overlay(lower, upper entrySeq) entrySeq {
	return entriesFrom(func(visit func(Entry) error) error {
		top := newEntryCursor(upper)
		defer top.stop()
		var done uint64
		emit := func(e Entry) error {
			done = e.end()
			return visit(e)
		}
		for e, err := range lower {
			for err == nil && top.err == nil && done < e.end() {
				if from := max(e.Offset, done); top.Offset > from {
					err = emit(e.part(from, min(e.end(), top.Offset)))
				} else if err = emit(top.Entry); err == nil {
					top.advance()
				}
			}
			if err = cmp.Or(err, top.err); err != nil {
				return err
			}
		}
		for ; top.Length > 0; top.advance() {
			if err := emit(top.Entry); err != nil {
				return err
			}
		}
		return top.err
	})
}

// joined merges entries that continue each other, so that equal maps have equal entries. A whole map
// also loses its zeros, which in a layer hide older data.
func joined(entries entrySeq, whole bool) entrySeq {
	return entriesFrom(func(visit func(Entry) error) error {
		var run Entry
		for e, err := range entries {
			switch {
			case err != nil:
				return err
			case whole && e.Kind == ExtentZero:
				continue
			case run.continuedBy(&e):
				run.Length += e.Length
				continue
			case run.Length > 0:
				if err := visit(run); err != nil {
					return err
				}
			}
			run = e
		}
		if run.Length == 0 {
			return nil
		}
		return visit(run)
	})
}

// changesFrom yields the layer that turns the map old into current.
func changesFrom(old, current entrySeq) entrySeq {
	return entriesFrom(func(visit func(Entry) error) (err error) {
		was := newEntryCursor(old)
		defer was.stop()
		var done uint64
		hide := func(to uint64) error { // the old data up to there
			for done < to {
				if was.seek(done); was.Offset >= to {
					break
				}
				from := max(done, was.Offset)
				done = min(to, was.end())
				if err := visit(zeros(from, done)); err != nil {
					return err
				}
			}
			return was.err
		}
		for e, err := range current {
			if err == nil {
				err = hide(e.Offset)
			}
			if err != nil {
				return err
			}
			was.seek(e.Offset)
			if done = e.end(); was.Offset > e.Offset || was.end() < done || was.part(e.Offset, done) != e {
				if err := visit(e); err != nil {
					return err
				}
			}
		}
		return hide(math.MaxUint64)
	})
}

// changesSince is changesFrom without the old map. That was the same volume's at an earlier
// position, and discarded covers, in ascending order, all that has been unmapped since.
func changesSince(old Position, discarded []discard, current entrySeq) entrySeq {
	return entriesFrom(func(visit func(Entry) error) error {
		var done uint64
		hide := func(to uint64) error {
			for ; done < to && len(discarded) > 0 && discarded[0].start < to; discarded = discarded[1:] {
				d := discarded[0]
				if from := max(done, d.start); from < d.end {
					if err := visit(zeros(from, min(to, d.end))); err != nil {
						return err
					}
				}
				if d.end > to {
					break
				}
			}
			return nil
		}
		for e, err := range current {
			if err == nil {
				err = hide(e.Offset)
			}
			if err == nil && !e.Location.Position().Before(old) {
				err = visit(e)
			}
			if err != nil {
				return err
			}
			done = e.end()
		}
		return hide(math.MaxUint64)
	})
}

// mapDigest is a checksum of the entries of a whole map. It shows that layers add up to the map that
// their writer had.
type mapDigest uint64

func (d *mapDigest) add(e *Entry) {
	l := &e.Location
	for _, word := range [...]uint64{
		e.LSN, e.Offset, e.Length, l.Epoch, l.Seq,
		uint64(l.Sector)<<32 | uint64(l.HeaderBlocks)<<16 | uint64(e.BlockLength/sector)<<8 | uint64(e.Kind),
	} {
		*d = mapDigest(bits.RotateLeft64(uint64(*d)^word, 29) * 0x9e3779b97f4a7c15)
	}
}
