package homemap

import (
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
)

func TestLoaderKeepsEveryExtent(t *testing.T) {
	m, err := Open(NewMem(), uuid.New(), Options{Cache: NewPageCache(CacheOptions{Bytes: 1 << 20})})
	if err != nil {
		t.Fatal(err)
	}
	r, l := rand.New(rand.NewPCG(1, 1)), m.Loader()
	var want []extent.Extent
	var end uint64
	for i := range uint64(20000) { // several batches
		e := extent.Extent{
			Kind: extent.Data, Start: end + r.Uint64N(3), Sectors: 1 + r.Uint64N(1<<r.IntN(16)),
			LSN: 1 + r.Uint64N(1000), Loc: extent.Location{Epoch: 1, Ref: i + 1, Header: 1},
		}
		if r.IntN(4) == 0 {
			e.Kind, e.Loc.Block, e.Sectors = extent.Same, 1, e.Sectors<<r.IntN(8)
		}
		if err := l.Add(e); err != nil {
			t.Fatal(err)
		}
		want, end = append(want, e), e.End()
	}
	if err := l.Finish(); err != nil {
		t.Fatal(err)
	}
	if got, err := m.Lookup(0, end, nil); err != nil || !slices.Equal(got, want) {
		t.Fatalf("got %d extents, want %d equal ones: %v", len(got), len(want), err)
	}
}
