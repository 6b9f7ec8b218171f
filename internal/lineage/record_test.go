package lineage

import (
	"cmp"
	"slices"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
)

// After rollbacks, a bucket can hold the open objects of any terms. The newest record decides.
func TestLocateInEveryMixOfHistories(t *testing.T) {
	testtier.SlowUnderRace(t)
	var seen [Forked + 1]int
	eachHistory(func(all []*owner) {
		byEpoch := slices.SortedFunc(slices.Values(all), func(a, b *owner) int { return cmp.Compare(a.Epoch, b.Epoch) })
		records := make([]Lineage, len(all))
		for i, o := range byEpoch {
			for _, ancestor := range o.path {
				records[i] = records[i].Continue(ancestor.Term)
			}
		}
		var mix func(l Lineage, from int)
		mix = func(l Lineage, from int) {
			for i := from; i < len(all); i++ {
				if o := byEpoch[i]; o.Epoch > l.Last().Epoch {
					next := l.Append(o.Term).Adopt(records[i])
					checkVerdicts(t, next, o, all, true, &seen)
					mix(next, i+1)
				}
			}
		}
		mix(nil, 0)
	})
}

func FuzzDecode(f *testing.F) {
	l := Lineage{{Epoch: 1, Generation: 1, Writer: 7, Substitute: true}, {Epoch: 9, Generation: Stride, Writer: 8, Kept: 5, KeptKnown: true, Unused: 7, Skipped: 6}}
	if got, err := Decode(l.Encode()); !slices.Equal(got, l) {
		f.Fatalf("%+v, %v", got, err)
	}
	f.Add(l.Encode())
	f.Add(l.Encode()[1:])
	f.Add(Lineage{l[1], l[0]}.Encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		record, err := Decode(b)
		if err != nil {
			return
		}
		if again, err := Decode(record.Encode()); !slices.Equal(again, record) {
			t.Fatalf("%+v became %+v, %v", record, again, err)
		}
		if _, err := Decode(l.Adopt(record).Encode()); err != nil {
			t.Fatal(err)
		}
	})
}
