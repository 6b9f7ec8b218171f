package volumelog

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// mapDownloads counts the bytes of whole objects that are read.
type mapDownloads struct {
	objectstore.Bucket
	bytes atomic.Int64
}

func (b *mapDownloads) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	body, err := b.Bucket.Get(ctx, key, limit)
	b.bytes.Add(int64(len(body)))
	return body, err
}

// snapshot stores the map as a summed snapshot.
func (r *stackRig) snapshot() *Manifest {
	_, err := r.writeShared(MapOptions{Snapshot: uuid.New()})
	noError(r.t, err)
	return r.base.Manifest()
}

// randomMaps stores a history of flat, layered and summed maps, with merges and rollbacks.
func randomMaps(t *testing.T, seed uint64) (r *stackRig, all []*Manifest) {
	r = newStackRig(t, seed, 200)
	if seed%2 == 0 {
		r.store.ScaleTo(1)
	}
	var contents [][]Entry
	keep := func(m *Manifest) { all, contents = append(all, m), append(contents, slices.Clone(r.sectors)) }
	for range 2 {
		r.object(100, 3, true)
		m, err := r.o.WriteMap(ctx, r.at(), layers.Joined(layers.EntriesOf(slices.DeleteFunc(slices.Clone(r.sectors), func(e Entry) bool { return e.Length == 0 })), true), MapOptions{Snapshot: uuid.New()})
		noError(t, err)
		keep(m)
	}
	for range 5 {
		r.object(3, 9, true)
		m, _ := r.mustWrite(false)
		r.rebase(r.store.Open(r.b, m))
		keep(m)
	}
	for range 16 {
		if i := 2 + r.rng.IntN(len(all)-2); r.rng.IntN(5) == 0 {
			copy(r.sectors, contents[i])
			r.rebase(r.store.Open(r.b, all[i]))
			r.chain.last = r.base.Manifest() // as if a snapshot kept its layers
		}
		r.object(r.rng.IntN(6), []int{2, 2, 9, 90}[r.rng.IntN(4)], true)
		keep(r.snapshot())
	}
	return r, all
}

// diffOfWholeMaps compares all sectors from an offset on.
func diffOfWholeMaps(r *stackRig, from, to *Manifest, offset uint64) (changes []Change) {
	writes := func(m *Manifest) []uint64 {
		lsns := make([]uint64, len(r.sectors))
		if m != nil {
			noError(r.t, ReadCheckpoint(ctx, r.b, m, func(e Entry) error {
				for at := e.Offset; at < e.End() && e.Kind != ExtentZero; at += sector {
					lsns[at/sector] = e.LSN
				}
				return nil
			}))
		}
		return lsns
	}
	was, is := writes(from), writes(to)
	for i := offset / sector; i < uint64(len(is)); i++ {
		switch n := len(changes) - 1; {
		case was[i] == is[i]:
		case n >= 0 && changes[n].Offset+changes[n].Length == i*sector && changes[n].Zero == (is[i] == 0):
			changes[n].Length += sector
		default:
			changes = append(changes, Change{Offset: i * sector, Length: sector, Zero: is[i] == 0})
		}
	}
	return changes
}

func TestDiffMatchesWholeMaps(t *testing.T) {
	for seed := range uint64(8) {
		r, all := randomMaps(t, seed)
		for i := range 80 {
			from, to := append(slices.Clip(all), nil)[r.rng.IntN(len(all)+1)], all[r.rng.IntN(len(all))]
			var got []Change
			collect := func(c Change) error { got = append(got, c); return nil }
			offset := r.rng.Uint64N(uint64(len(r.sectors)+5) * sector)
			switch i % 3 {
			case 0:
				noError(t, r.store.Diff(ctx, r.b, from, to, offset, collect))
			case 1:
				offset = 0
				noError(t, Diff(ctx, r.b, from, to, collect))
			default: // from a base with changes over it
				r.object(3, 9, true)
				target := r.store.Open(r.b, to)
				noError(t, r.base.DiffTo(ctx, r.changes(Position{}), target, collect))
				target.Release()
				from, offset = r.snapshot(), 0
			}
			if want := diffOfWholeMaps(r, from, to, offset); !slices.Equal(got, want) {
				t.Fatalf("seed %d, diff %d: got %v, want %v", seed, i, got, want)
			}
		}
	}
}

func TestDiffCostsWhatChanged(t *testing.T) {
	r := newStackRig(t, 1, 4000)
	r.store.ScaleTo(1)
	r.object(len(r.sectors), 1, true)
	first := r.snapshot()
	r.object(2, 1, true)
	second := r.snapshot()
	cost := func(store *LayerStore, from *Manifest, offset uint64) (parts, bytes int64) {
		b, before := &mapDownloads{Bucket: r.b}, store.Stats().FetchedParts
		noError(t, store.Diff(ctx, b, from, second, offset, func(Change) error { return nil }))
		return store.Stats().FetchedParts - before, b.bytes.Load()
	}
	if _, bytes := cost(r.store, first, 0); bytes > 0 {
		t.Errorf("the node that has the layers downloaded %d bytes", bytes)
	}
	cold := NewLayerStore(layerDir(t.TempDir()), 0)
	cold.ScaleTo(1)
	whole, _ := cost(cold, nil, 0)
	small, _ := cost(cold, first, 0)
	lastPage, _ := cost(cold, nil, 3600*sector)
	if small > 2 || lastPage > whole/8 {
		t.Errorf("%d parts for the whole map, %d for two sectors, %d for its last tenth", whole, small, lastPage)
	}
}
