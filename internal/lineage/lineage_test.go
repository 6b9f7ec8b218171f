package lineage

import (
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/testtier"
)

// owner is a term with the truth about it.
type owner struct {
	Term
	path   []*owner // its ancestors, and itself
	writes []Writer // the author of each LSN
}

// includes is the truth that Locate must never overstate.
func (o *owner) includes(other *owner, lsn uint64) bool {
	return slices.Contains(o.path, other) && lsn <= uint64(len(o.writes)) && slices.Equal(o.writes[:lsn], other.writes[:lsn])
}

// eachHistory visits every way in which two sites can open up to five terms, each with one write. A
// site continues its own last term, with or without the last write, or restores any term, with all,
// all but one or none of its writes. Epochs and generations collide wherever they can.
func eachHistory(visit func(all []*owner)) {
	var grow func(all []*owner, heads [2]*owner)
	open := func(all []*owner, heads [2]*owner, site int, parent *owner, generation uint64, uploaded, held int) {
		o := &owner{Term: Term{
			Epoch: parent.Epoch + 1, Generation: generation, Writer: Writer(len(all) + 1), Node: uuid.UUID{byte(site + 1)},
			Kept: uint64(uploaded), KeptKnown: true,
		}}
		o.path, o.writes = append(slices.Clip(parent.path), o), append(slices.Clip(parent.writes[:held]), o.Writer)
		heads[site] = o
		grow(append(slices.Clip(all), o), heads)
	}
	grow = func(all []*owner, heads [2]*owner) {
		if visit(all); len(all) == 5 {
			return
		}
		for site, own := range heads {
			if own != nil {
				n := len(own.writes)
				open(all, heads, site, own, own.Generation, n-1, n) // it uploads the last write again
				open(all, heads, site, own, own.Generation+1, n-1, n-1)
			}
			for _, parent := range all {
				generation, _ := AfterRestore(parent.Generation)
				for _, kept := range slices.Compact([]int{0, len(parent.writes) - 1, len(parent.writes)}) {
					open(all, heads, site, parent, generation, kept, kept)
				}
			}
		}
	}
	open(nil, [2]*owner{}, 0, new(owner), 1, 0, 0)
}

// eachRemainder visits what is left of a path when each term is whole, has lost its first objects,
// or has lost all. The loss of the last term would leave a shorter path, so that stays illegible.
func eachRemainder(l Lineage, path []*owner, whole bool, visit func(l Lineage, whole bool)) {
	if len(path) == 0 {
		visit(l, whole)
		return
	}
	t := path[0].Term
	eachRemainder(l.Append(t), path[1:], whole, visit)
	t.Kept, t.KeptKnown = 0, false
	eachRemainder(l.Append(t), path[1:], false, visit)
	eachRemainder(l.Append(Term{Epoch: t.Epoch, Generation: l.Last().Generation, Illegible: true}), path[1:], false, visit)
}

// checkVerdicts locates each owner's term and last write in l, which is evidence of head's history.
func checkVerdicts(t *testing.T, l Lineage, head *owner, owners []*owner, whole bool, seen *[Forked + 1]int) {
	for _, o := range owners {
		for _, lsn := range [...]uint64{0, uint64(len(o.writes))} {
			got := l.Locate(o.At(lsn))
			if seen[got]++; got == Unknown && !whole {
				continue
			}
			if want := head.includes(o, lsn); got == Unknown || (got == Ancestor) != want {
				t.Fatalf("%+v in %+v: %v, but included: %t", o.At(lsn), l, got, want)
			}
		}
	}
}

func TestLocateInEveryHistory(t *testing.T) {
	testtier.SlowUnderRace(t)
	var histories int
	var seen [Forked + 1]int
	eachHistory(func(all []*owner) {
		histories++
		newest := all[len(all)-1:]
		for _, head := range all {
			owners := newest // a shorter history has covered the other pairs
			if head == newest[0] {
				owners = all
			}
			eachRemainder(nil, head.path, true, func(l Lineage, whole bool) { checkVerdicts(t, l, head, owners, whole, &seen) })
		}
	})
	t.Logf("%d histories; unknown, ancestor, ahead and forked: %d", histories, seen)
	if slices.Contains(seen[:], 0) {
		t.Error("a verdict never occurs")
	}
}

func TestLocateAcrossGaps(t *testing.T) {
	a, b := uuid.UUID{1}, uuid.UUID{2}
	first, restored := Term{Epoch: 1, Generation: 1, Writer: 1, Node: a}, Term{Epoch: 2, Generation: Stride, Writer: 2, Node: a}
	for name, c := range map[string]struct {
		l    Lineage
		p    Point
		want Verdict
	}{
		"lost failovers":                 {Lineage{first, {Epoch: 5, Generation: 1, Writer: 5, Node: b}}, first.At(7), Ancestor},
		"lost restarts after a restore":  {Lineage{restored, {Epoch: 5, Generation: Stride, Writer: 5, Node: a}}, restored.At(7), Ancestor},
		"perhaps another site's restore": {Lineage{restored, {Epoch: 5, Generation: Stride, Writer: 5, Node: b}}, restored.At(7), Unknown},
		"fenced epochs":                  {Lineage{first, {Epoch: 5, Generation: Stride, Kept: 7, KeptKnown: true, Unused: 3}}, first.At(7), Ancestor},
		"a term in a fenced epoch":       {Lineage{first, {Epoch: 5, Generation: Stride, Unused: 3}}, restored.At(0), Forked},
		"a substitute":                   {Lineage{{Epoch: 1, Generation: 1, Writer: 9, Substitute: true}}, first.At(0), Unknown},
		"no writer on either side":       {Lineage{{Epoch: 1, Generation: 1}}, Point{Epoch: 1, Generation: 1}, Unknown},
	} {
		if got, err := c.l.Locate(c.p), c.l.Require(c.p); got != c.want || (err == nil) != (got == Ancestor) {
			t.Errorf("%s: %v (%v), want %v", name, got, err, c.want)
		}
	}
}
