package homemap

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/isergate/isergate/cache/extent"
)

// Moves are taken from the map a step before they apply, so that writes and discards overtake
// them. After a crash the log is redone over pages that are ahead of the checkpoint.
func TestRelocateChangesOnlyLocationsAndIsRedone(t *testing.T) {
	must := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	all := func(m *Map) []extent.Extent {
		list, err := m.Lookup(0, testPages*extent.PageSectors, nil)
		must(err)
		return list
	}
	content := func(m *Map) (list []extent.Extent) {
		for _, x := range all(m) {
			x.Loc.Epoch = 0 // all that the moves change
			list = extent.Append(list, 0, x)
		}
		return list
	}
	g, store := &generator{r: rand.New(rand.NewPCG(newSeed(t), 0))}, NewMem()
	m := mustOpen(t, store, smallCache(5<<10))
	var log []func(*Map) error
	moved := false
	for step := range uint32(100) {
		if step%10 == 0 {
			must(m.Checkpoint(ctx, Checkpoint{}))
			log = nil
		}
		var moves []Move
		for _, x := range all(m) {
			if move := (Move{x, x.Loc}); g.r.IntN(3) == 0 {
				move.Loc.Epoch = step
				moves = append(moves, move)
			}
		}
		writes := g.batch()
		log = append(log, func(m *Map) error { return errors.Join(m.Insert(writes...), m.Relocate(moves...)) })
		must(m.Insert(writes...))
		before := content(m)
		must(m.Relocate(moves...))
		if !slices.Equal(content(m), before) {
			t.Fatalf("step %d changed the content", step)
		}
		moved = moved || !slices.Equal(all(m), before)

		redone := mustOpen(t, store.CrashClone(), smallCache(5<<10))
		for _, apply := range log {
			must(apply(redone))
		}
		if !slices.Equal(all(redone), all(m)) {
			t.Fatalf("step %d is redone differently", step)
		}
	}
	if !moved {
		t.Error("nothing was relocated")
	}
}
