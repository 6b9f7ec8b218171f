// Package lineage decides whether one history of a volume includes another. It does no I/O.
//
// Epochs, generations and LSNs recur in the copies of a bucket, and after a rollback. The random
// nonce of a writer does not, so a history is identified by the writers of its epochs.
package lineage

import (
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"
)

// RecoveryEpochs is the least by which a recovery from a lost quorum raises a volume's epoch. Only the
// owner after such a jump may have missed epochs.
const RecoveryEpochs = 1 << 8

// Writer identifies the owner that opened an epoch. Zero means unknown.
type Writer uint64

// WriterOf returns the writer that has the given nonce. The result is part of stored formats.
func WriterOf(nonce uuid.UUID) Writer {
	if nonce == uuid.Nil {
		return 0
	}
	return Writer(xxh3.Hash(nonce[:]))
}

// Point is a state of a volume: the writes up to an LSN, as one owner had them. With LSN 0 it
// stands for the owner's term alone.
type Point struct {
	Epoch, Generation uint64
	Writer            Writer
	LSN               uint64
}

// Term is an epoch that an owner has opened.
type Term struct {
	Epoch, Generation uint64
	Writer            Writer
	Node              uuid.UUID // zero if unknown
	// Substitute is set if Writer only stands in for an owner whose identity was lost.
	Substitute bool
	// Illegible is set if the epoch has objects, but none that names its owner. Generation is then a
	// lower bound. Only the last term can be illegible; an earlier one counts as missing.
	Illegible bool

	// Kept is the last LSN that the owner took over from the log. It is valid if KeptKnown is set.
	Kept      uint64
	KeptKnown bool
	// Unused is the number of epochs directly before Epoch that are known to hold no term.
	Unused uint64
	// Skipped is the number of those that a restore has left to other histories; see Skip.
	Skipped uint32
}

// At returns the term's state at an LSN.
func (t Term) At(lsn uint64) Point { return Point{t.Epoch, t.Generation, t.Writer, lsn} }

// AfterFence returns t with the evidence of the fence that ended the previous term. Only the owner's
// own fence counts, and one after a hole has no LSN.
func (t Term) AfterFence(by Writer, lsn uint64) Term {
	if by == t.Writer && lsn > 0 {
		t.Kept, t.KeptKnown = lsn, true
	}
	return t
}

// follows reports whether no other term can lie between an earlier epoch and t.
func (t Term) follows(epoch uint64) bool { return t.Epoch-t.Unused <= epoch+1 }

// Lineage lists the known terms of one log by ascending epoch. Any of them may be missing. Its
// methods never modify it.
type Lineage []Term

// Verdict is the relation of a point to a lineage. Only Ancestor permits a caller to extend or
// purge a copy, to repair from it, or to give up local data.
type Verdict int

const (
	// Unknown means that the evidence for any other verdict is missing.
	Unknown Verdict = iota
	// Ancestor means that the lineage has the point's term, and that no later term has discarded its
	// writes. It does not say that a bucket holds their objects.
	Ancestor
	// Ahead means that the lineage ends before the point's epoch.
	Ahead
	// Forked means that the lineage went on without the point's term or some of its writes.
	Forked
)

func (v Verdict) String() string { return [...]string{"unknown", "ancestor", "ahead", "forked"}[v] }

// Locate relates a point to the lineage.
func (l Lineage) Locate(p Point) Verdict {
	rest := l.From(p.Epoch)
	if len(rest) == 0 {
		return Ahead
	}
	if t := rest[0]; t.Epoch != p.Epoch || t.Writer != p.Writer || p.Writer == 0 {
		if t.excludes(p) {
			return Forked
		}
		return Unknown
	}
	switch atLeast, atMost := l.Kept(p); {
	case p.LSN > atMost:
		return Forked
	case p.LSN > atLeast:
		return Unknown
	}
	return Ancestor
}

// Require returns nil if p is an Ancestor. Otherwise it describes the fork or the missing evidence.
func (l Lineage) Require(p Point) error {
	switch l.Locate(p) {
	case Ancestor:
		return nil
	case Ahead:
		return fmt.Errorf("its log ends before epoch %d", p.Epoch)
	case Unknown:
		return fmt.Errorf("no record shows that epoch %d has kept LSN %d of epoch %d", l.Last().Epoch, p.LSN, p.Epoch)
	}
	if _, kept := l.Kept(p); l.Has(p) {
		return fmt.Errorf("node %v has continued it from LSN %d, and LSN %d had been uploaded", l.Last().Node, kept, p.LSN)
	}
	return fmt.Errorf("node %v has continued it without the writer of epoch %d", l.Last().Node, p.Epoch)
}

// Has reports whether the lineage has p's term, whatever became of its writes.
func (l Lineage) Has(p Point) bool {
	p.LSN = 0
	return l.Locate(p) == Ancestor
}

// excludes reports whether t, the first known term from p's epoch on, rules out p's term.
func (t Term) excludes(p Point) bool {
	switch {
	case t.Illegible:
		return false
	case t.Generation < p.Generation:
		return true
	case t.Epoch > p.Epoch:
		return t.Epoch-t.Unused <= p.Epoch
	}
	return !t.Substitute && t.Writer != 0 && p.Writer != 0 && t.Writer != p.Writer
}

// Kept returns bounds on the last LSN of p's owner that all later terms have kept. Both are the
// maximum if none can have discarded a write. Only a term that raises the generation does that: any
// other uploads the remaining writes again.
func (l Lineage) Kept(p Point) (atLeast, atMost uint64) {
	atLeast, atMost = math.MaxUint64, math.MaxUint64
	previous := Term{Epoch: p.Epoch}
	for _, t := range l.From(p.Epoch) {
		if t.Epoch > p.Epoch {
			if t.Generation > p.Generation && t.KeptKnown {
				atMost = min(atMost, t.Kept)
			}
			if t.mayHideLoss(previous, p.Generation) {
				atLeast = 0
			}
		}
		previous = t
	}
	return min(atLeast, atMost), atMost
}

// mayHideLoss reports whether writes of a generation may have been discarded between the previous
// known term and t, at an unknown LSN.
func (t Term) mayHideLoss(previous Term, generation uint64) bool {
	adjacent := t.follows(previous.Epoch)
	if t.Illegible || t.Generation > max(previous.Generation, generation) {
		return !adjacent || !t.KeptKnown
	}
	// Two sites that restore the same state take the same generation.
	sameNode := t.Node != uuid.Nil && t.Node == previous.Node
	return !adjacent && !sameNode && EverRestored(t.Generation)
}

// From returns the terms from an epoch on.
func (l Lineage) From(epoch uint64) Lineage {
	i, _ := slices.BinarySearchFunc(l, epoch, func(t Term, epoch uint64) int { return cmp.Compare(t.Epoch, epoch) })
	return l[i:]
}

// Last returns the newest term, or the zero Term.
func (l Lineage) Last() Term {
	if len(l) == 0 {
		return Term{}
	}
	return l[len(l)-1]
}

// Contradicts reports whether p, the newest point of a bucket, is known not to precede the owner
// that has this lineage.
func (l Lineage) Contradicts(p Point) bool {
	v := l.Locate(p)
	return v == Ahead || v == Forked
}

// Append returns the lineage of t, a term that was found after those of l. It leaves out terms
// that cannot precede t, which a bucket can hold after a rollback.
func (l Lineage) Append(t Term) Lineage {
	for l.Last().Illegible || l.Last().Generation > t.Generation {
		l = l[:len(l)-1]
	}
	return append(slices.Clip(l), t)
}

// MaxTerms is the number of terms that an owner remembers.
const MaxTerms = 64

// Continue is Append for a term that is known to follow the last one. It keeps MaxTerms terms.
func (l Lineage) Continue(t Term) Lineage {
	if len(l) > 0 {
		t.Unused = t.Epoch - l.Last().Epoch - 1
	}
	return l[max(0, len(l)+1-MaxTerms):].Append(t)
}
