package layers

import (
	"cmp"
	"errors"
	"iter"
	"math"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// EntrySeq yields entries that ascend and do not overlap. An error ends it.
type EntrySeq = iter.Seq2[Entry, error]

// errStopped ends a visit whose consumer wants no more.
var errStopped = errors.New("volumelog: iteration stopped")

// EntriesFrom makes a sequence of a function that visits entries.
func EntriesFrom(each func(visit func(Entry) error) error) EntrySeq {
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

func Zeros(from, to uint64) Entry {
	return Entry{Kind: format.ExtentZero, Offset: from, Length: to - from}
}

// entryCursor reads a sequence on demand.
type entryCursor struct {
	Entry       // at the largest offset once the sequence has ended
	err   error // that ended it
	next  func() (Entry, error, bool)
	stop  func()
}

func newEntryCursor(entries EntrySeq) *entryCursor {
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
	for c.End() <= pos {
		c.advance()
	}
}

// Overlay yields the entries of upper, and what they leave uncovered of lower.
func Overlay(lower, upper EntrySeq) EntrySeq {
	return EntriesFrom(func(visit func(Entry) error) error {
		top := newEntryCursor(upper)
		defer top.stop()
		var done uint64
		emit := func(e Entry) error {
			done = e.End()
			return visit(e)
		}
		for e, err := range lower {
			for err == nil && top.err == nil && done < e.End() {
				if from := max(e.Offset, done); top.Offset > from {
					err = emit(e.Part(from, min(e.End(), top.Offset)))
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

// Joined merges entries that continue each other, so that equal maps have equal entries. A whole map
// also loses its zeros, which in a layer hide older data.
func Joined(entries EntrySeq, whole bool) EntrySeq {
	return EntriesFrom(func(visit func(Entry) error) error {
		var run Entry
		for e, err := range entries {
			switch {
			case err != nil:
				return err
			case whole && e.Kind == format.ExtentZero:
				continue
			case format.ContinuedBy(&run, &e):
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

// ChangesFrom yields the layer that turns the map old into current.
func ChangesFrom(old, current EntrySeq) EntrySeq {
	return EntriesFrom(func(visit func(Entry) error) (err error) {
		was := newEntryCursor(old)
		defer was.stop()
		var done uint64
		hide := func(to uint64) error { // the old data up to there
			for done < to {
				if was.seek(done); was.Offset >= to {
					break
				}
				from := max(done, was.Offset)
				done = min(to, was.End())
				if err := visit(Zeros(from, done)); err != nil {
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
			if done = e.End(); was.Offset > e.Offset || was.End() < done || was.Part(e.Offset, done) != e {
				if err := visit(e); err != nil {
					return err
				}
			}
		}
		return hide(math.MaxUint64)
	})
}

// ChangesSince is ChangesFrom without the old map. That was the same volume's at an earlier
// position, and discarded covers, in ascending order, all that has been unmapped since.
func ChangesSince(old Position, discarded []Discard, current EntrySeq) EntrySeq {
	return EntriesFrom(func(visit func(Entry) error) error {
		var done uint64
		hide := func(to uint64) error {
			for ; done < to && len(discarded) > 0 && discarded[0].Start < to; discarded = discarded[1:] {
				d := discarded[0]
				if from := max(done, d.Start); from < d.End {
					if err := visit(Zeros(from, min(to, d.End))); err != nil {
						return err
					}
				}
				if d.End > to {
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
			done = e.End()
		}
		return hide(math.MaxUint64)
	})
}

// Discard is a range that the object seq, or earlier ones, may have unmapped.
type Discard struct{ Start, End, Seq uint64 }

func EntriesOf(list []Entry) EntrySeq {
	return func(yield func(Entry, error) bool) {
		for i := 0; i < len(list) && yield(list[i], nil); i++ {
		}
	}
}
