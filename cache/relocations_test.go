package cache

import "testing"

func TestRelocationsAccountForTheLSNsOfACollection(t *testing.T) {
	withFragments(t, func(t *testing.T, r *tierRig) {
		changes := func() uint64 { return uint64(r.v.Status().Watermarks.Acked.LSN) - r.v.Relocations() }
		before := changes()
		r.collect(CollectOptions{Defragment: DefragmentAll})
		if r.v.Relocations() == 0 || changes() != before {
			t.Errorf("%d changes became %d, with %d relocations", before, changes(), r.v.Relocations())
		}
	})
}
