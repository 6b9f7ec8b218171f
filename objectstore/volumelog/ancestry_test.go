package volumelog

import (
	"testing"

	"github.com/isergate/isergate/internal/lineage"
)

func TestUnbrokenTerms(t *testing.T) {
	for _, c := range []struct {
		name   string
		middle lineage.Term
		want   int
	}{
		{"adjacent", lineage.Term{Epoch: 4, Unused: 2, Writer: 2, KeptKnown: true}, 3},
		{"a term may be missing", lineage.Term{Epoch: 4, Unused: 1, Writer: 2, KeptKnown: true}, 2},
		{"an unknown LSN", lineage.Term{Epoch: 4, Unused: 2, Writer: 2}, 2},
		{"an unknown writer", lineage.Term{Epoch: 4, Unused: 2, KeptKnown: true}, 1},
		{"a substitute", lineage.Term{Epoch: 4, Unused: 2, Writer: 2, KeptKnown: true, Substitute: true}, 1},
	} {
		got := unbroken(lineage.Lineage{{Epoch: 1, Writer: 1}, c.middle, {Epoch: 5, Writer: 3, KeptKnown: true}})
		if len(got) != c.want || got.Last().Epoch != 5 {
			t.Errorf("%s: %+v", c.name, got)
		}
	}
}
