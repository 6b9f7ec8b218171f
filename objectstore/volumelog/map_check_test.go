package volumelog

import (
	"cmp"
	"maps"
	"slices"
	"testing"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// checkWhole is what a MapChecker must agree with.
func checkWhole(r *stackRig, m *Manifest) (map[Position]bool, error) {
	objects := map[Position]bool{}
	return objects, layers.AddReferences(ctx, r.b, m, objects)
}

func TestCheckerFindsWhatWholeReadsFind(t *testing.T) {
	unsteady(t)
	damaged := 0
	for seed := range uint64(6) {
		r, all := randomMaps(t, seed)
		for range 12 { // manifests that a faulty writer could have stored
			m := *all[2+r.rng.IntN(len(all)-2)]
			switch r.rng.IntN(6) {
			case 0:
				format.SumsOf(&m).Digest++
			case 1:
				m.Entries++
			case 2:
				m.LiveBytes += sector
			case 3:
				m.Layers = m.Layers[:len(m.Layers)-1]
			case 4:
				m.LSN = 1
			case 5:
				m.SizeBytes = sector
			}
			all = append(all, &m)
		}
		for round := range 4 {
			for _, c := range []*MapChecker{r.store.NewChecker(r.b), layers.NewMemoryChecker(r.b), NewLayerStore(layers.NoFiles{}, 0).NewChecker(r.b)} {
				for i, m := range all {
					got, err := c.Check(ctx, m)
					want, wantErr := checkWhole(r, m)
					if unreadable(err) != unreadable(wantErr) || cmp.Or(err, wantErr) == nil && !maps.Equal(got, want) || err != nil && wantErr == nil {
						t.Fatalf("seed %d, round %d, map %d: %v (%v), want %v (%v)", seed, round, i, got, err, want, wantErr)
					} else if err != nil {
						damaged++
					}
				}
				c.Close()
			}
			keys := all[7+r.rng.IntN(16)].PartKeys()
			noError(t, r.b.Delete(ctx, keys[r.rng.IntN(len(keys)/format.LayerCopies)*format.LayerCopies:][:1+round%2]...))
		}
	}
	if damaged < 100 {
		t.Errorf("only %d checks met damage", damaged)
	}
}

func TestCheckerReadsEachLayerOnce(t *testing.T) {
	r := newStackRig(t, 1, 20000)
	r.object(len(r.sectors), 1, true)
	var all []*Manifest
	seen := map[Layer]bool{}
	var stored int64
	for range 24 {
		all = append(all, r.snapshot())
		r.object(4, 1, true)
		for _, l := range r.base.Manifest().Layers {
			if !seen[l] {
				seen[l], stored = true, stored+int64(l.Bytes)
			}
		}
	}
	for copies := range int64(format.LayerCopies) {
		b, store := &mapDownloads{Bucket: r.b}, NewLayerStore(layerDir(t.TempDir()), 0)
		c := store.NewChecker(b)
		if copies++; copies == format.LayerCopies {
			c.OnRepair = func(int, error) {}
		}
		for _, m := range all {
			_, err := c.Check(ctx, m)
			noError(t, err)
		}
		if c.Close(); b.bytes.Load() != copies*stored {
			t.Errorf("%d bytes downloaded for %d copies of %d", b.bytes.Load(), copies, stored)
		}
		if blocks := int64(all[0].Entries) / layers.GroupEntries; store.Stats().FileReads > 8*blocks {
			t.Errorf("%d blocks decoded for 24 snapshots of a map of %d", store.Stats().FileReads, blocks)
		}
	}
}

func TestRollbackCheckFindsLostLayers(t *testing.T) {
	unsteady(t)
	for _, lost := range []struct{ layer, object int }{{0, 0}, {0, 1}, {1, 0}, {1, 1}} {
		r := newStackRig(t, 1, 400)
		r.store.ScaleTo(1)
		r.object(400, 1, true)
		r.snapshot()
		current := r.base
		current.Retain()
		noError(t, current.Fill(ctx))
		r.object(20, 1, true)
		target := r.snapshot()
		noError(t, r.b.Delete(ctx, slices.Collect(slices.Chunk(target.Layers[lost.layer].Keys(), format.LayerCopies))[lost.object]...))
		c := r.store.NewChecker(r.b)
		wantErr(t, CheckRollback(ctx, c, target, nil, current), objectstore.ErrNotFound)
		c.Close()
		current.Release()
	}
}
