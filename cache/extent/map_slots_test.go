package extent

import "testing"

func TestGrowingMapLeavesOldPagesInPlace(t *testing.T) {
	const pages = 3*chunkSlots + 1
	m := NewMap()
	var first *Page
	for n := range uint64(pages) {
		m.Insert(Extent{Kind: Data, Start: n << PageShift, Sectors: 8, LSN: n + 1})
		if n == chunkSlots {
			first = m.page(0)
		}
	}
	if m.page(0) != first {
		t.Error("the first page was copied")
	}
	for n := range uint64(pages) {
		if got := m.Lookup(n<<PageShift, 8, nil); len(got) != 1 || got[0].LSN != n+1 {
			t.Fatalf("page %d has %v", n, got)
		}
	}
}
