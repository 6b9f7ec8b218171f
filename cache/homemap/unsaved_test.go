package homemap

import (
	"errors"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/isergate/isergate/cache/extent"
)

func TestSnapshotUnsavedEqualsTheNextCheckpoint(t *testing.T) {
	check := func(err error) {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
	}
	walk := func(s *Snapshot, err error) (all []extent.Extent) {
		check(err)
		defer s.Close()
		check(s.Walk(func(e extent.Extent) error { all = append(all, e); return nil }))
		return all
	}
	rng, m := rand.New(rand.NewPCG(1, 1)), mustOpen(t, NewMem(), smallCache(1<<20))
	for lsn := uint64(1); lsn < 1000; lsn++ {
		e := extent.Extent{Start: rng.Uint64N(20 * extent.PageSectors), Sectors: 1 + rng.Uint64N(64), LSN: lsn, Kind: extent.Data}
		if e.Loc.Ref = lsn; rng.IntN(4) == 0 {
			e = extent.Extent{Start: e.Start, Sectors: 1 + rng.Uint64N(3*extent.PageSectors), LSN: lsn, Kind: extent.Zero}
		}
		if check(m.Insert(e)); rng.IntN(8) == 0 {
			unsaved := walk(m.SnapshotUnsaved())
			if check(m.Checkpoint(ctx, Checkpoint{})); !slices.Equal(unsaved, walk(m.Snapshot())) {
				t.Fatalf("they differ at LSN %d", lsn)
			}
		}
	}
}

func TestUseReserve(t *testing.T) {
	s := mustOpenBadger(t, t.TempDir())
	m := mustOpen(t, s, smallCache(1<<20))
	for _, c := range []struct {
		freeMiB int64
		urgent  bool
		want    error
	}{{450, false, ErrNoSpace}, {450, true, nil}, {250, true, ErrNoSpace}} {
		s.free = func() (int64, error) { return c.freeMiB << 20, nil }
		m.UseReserve(c.urgent)
		if err := m.Checkpoint(ctx, Checkpoint{}); !errors.Is(err, c.want) {
			t.Errorf("%+v: %v", c, err)
		}
	}
}
