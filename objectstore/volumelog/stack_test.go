package volumelog

import (
	"context"
	"errors"
	"maps"
	"math"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// layerDir implements LayerFiles without syncs.
type layerDir string

type layerDirFile struct{ *os.File }

func (d layerDir) Open(name string) (LayerFile, error) {
	f, err := os.OpenFile(filepath.Join(string(d), name), os.O_RDWR|os.O_CREATE, 0o600)
	return layerDirFile{f}, err
}

func (d layerDir) Remove(name string) error { return os.Remove(filepath.Join(string(d), name)) }
func (layerDir) Sync() error                { return nil }
func (layerDir) CheckSpace(int64) error     { return nil }
func (layerDirFile) Sync() error            { return nil }

func (f layerDirFile) Size() (int64, error) {
	info, err := f.Stat()
	if err != nil {
		return 0, err
	}
	return info.Size(), nil
}

// stackRig is a chainRig whose map rests on the last one that it stored.
type stackRig struct {
	*chainRig
	store  *LayerStore
	base   *Stack
	stored []Entry // the sectors of base
}

func newStackRig(t *testing.T, seed uint64, sectors int) *stackRig {
	dir := t.TempDir()
	r := &stackRig{chainRig: newChainRig(t, seed, sectors), store: NewLayerStore(layerDir(dir), 16<<10), stored: make([]Entry, sectors)}
	t.Cleanup(func() {
		r.base.Release()
		r.chain.Close()
		if left, _ := os.ReadDir(dir); len(left) > 0 {
			t.Errorf("files without a map: %v", left)
		}
	})
	return r
}

func (r *stackRig) changes(Position) layers.EntrySeq {
	var list []Entry
	for i, e := range r.sectors {
		if e != r.stored[i] {
			if e.Length == 0 {
				e = layers.Zeros(uint64(i)*sector, uint64(i+1)*sector)
			}
			list = append(list, e)
		}
	}
	return layers.EntriesOf(list)
}

func (r *stackRig) at() (c Checkpoint) {
	c.Position, c.LSN, c.Time = r.o.Stored()
	return c
}

func (r *stackRig) rebase(s *Stack) {
	r.base.Release()
	r.base, r.stored = s, slices.Clone(r.sectors)
}

func (r *stackRig) writeShared(o MapOptions) (uploaded int64, err error) {
	s, uploaded, err := r.chain.WriteShared(ctx, r.at(), SharedMap{r.store, r.base, r.changes, func(*Manifest) bool { return false }}, nil, o)
	if err == nil {
		r.rebase(s)
	}
	return uploaded, err
}

func (r *stackRig) checkpoint() int64 {
	uploaded, err := r.writeShared(MapOptions{})
	noError(r.t, err)
	return uploaded
}

// usage gathers the usage in small windows.
func (r *stackRig) usage() map[Position]uint64 {
	all := map[Position]uint64{}
	for from, more := (Position{}), true; more; {
		usage, w, _, err := r.base.Usage(ctx, r.changes(from), from, 12)
		noError(r.t, err)
		for p, u := range usage {
			all[p] += uint64(u.Bytes)
		}
		from, more = w.To, !w.To.IsZero()
	}
	return all
}

// Reading a summed map recounts its digest and its usage.
func TestSummedMapsAddUp(t *testing.T) {
	unsteady(t)
	for seed := range uint64(8) {
		r := newStackRig(t, seed, []int{300, 4000}[seed%4/3])
		if r.object(len(r.sectors), 3, true); seed%3 == 0 { // it begins at level 4
			m, _ := r.mustWrite(false)
			r.rebase(r.store.Open(r.b, m))
		}
		for range 50 {
			r.object(r.rng.IntN(8), []int{2, 2, 9, 90}[r.rng.IntN(4)], true)
			var predicted map[Position]uint64
			if r.base.Manifest().Summed {
				predicted = r.usage()
			}
			switch r.rng.IntN(20) {
			case 0:
				r.chain.Forget()
			case 1:
				r.chain.Distrust()
			case 2:
				r.b.failNth(1+r.rng.IntN(3), objectstore.ErrTransient)
			}
			_, err := r.writeShared(MapOptions{})
			if r.b.failNth(0, nil); err != nil {
				wantErr(t, err, objectstore.ErrTransient)
				continue
			}
			if live := r.check(r.base.Manifest(), r.sectors); predicted != nil && !maps.Equal(live, predicted) {
				t.Fatalf("seed %d: usage %v, predicted %v", seed, live, predicted)
			}
			for range 10 {
				from, got := uint64(r.rng.IntN(len(r.sectors)-70)), make([]Entry, 1+r.rng.IntN(70))
				noError(t, r.base.Lookup(ctx, from*sector, (from+uint64(len(got)))*sector, true, func(e Entry) error {
					for at := e.Offset; at < e.End(); at += sector {
						got[at/sector-from] = e.Part(at, at+sector)
					}
					return nil
				}))
				if !slices.Equal(got, r.sectors[from:][:len(got)]) {
					t.Fatalf("seed %d: wrong entries from sector %d", seed, from)
				}
			}
		}
	}
}

func TestWrongSumsAreCorruption(t *testing.T) {
	r := newStackRig(t, 1, 300)
	r.object(100, 3, true)
	r.checkpoint()
	wrongDigest, wrongUsage := *r.base.Manifest(), *r.base.Manifest()
	format.SumsOf(&wrongDigest).Digest++
	wrongUsage.Attempt = format.NewSummedAttempt()
	w := layers.NewLayerWriter(ctx, r.b, &wrongUsage)
	w.AddSummedUsage(map[Position]ObjectUsage{{Epoch: 1, Seq: 1}: {}})
	w.Finish(nil)
	noError(t, w.Puts.Wait())
	wrongUsage.Layers = append(slices.Clone(wrongUsage.Layers), w.Layer)
	for _, m := range []*Manifest{&wrongDigest, &wrongUsage} {
		wantErr(t, ReadCheckpoint(ctx, r.b, m, func(Entry) error { return nil }), objectstore.ErrCorrupt)
	}
}

// interruptedBucket calls during, if it is set, before the next PUT.
type interruptedBucket struct {
	objectstore.Bucket
	during atomic.Pointer[func()]
}

func (b *interruptedBucket) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if f := b.during.Swap(nil); f != nil {
		(*f)()
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestSnapshotDoesNotWaitForAMerge(t *testing.T) {
	r := newStackRig(t, 1, 100_000)
	a := r.o.Attributes()
	a.SizeBytes = max(a.SizeBytes, 1<<30)
	noError(t, r.o.SetAttributes(a))
	b := &interruptedBucket{Bucket: r.b}
	r.o.Writer.b = b
	for _, extents := range []int{80_000, 160_000} {
		r.object(extents, 1, true)
		r.checkpoint()
	}
	var snapshotBytes int64
	var snapshotErr error
	r.object(5, 3, true)
	snapshot := func() { snapshotBytes, snapshotErr = r.writeShared(MapOptions{Snapshot: uuid.New()}) }
	b.during.Store(&snapshot)
	mergeBytes, err := r.chain.Merge(ctx, r.at(), r.store)
	noError(t, errors.Join(err, snapshotErr))
	if mergeBytes < layers.QuickMergeBytes || snapshotBytes > 1<<10 || !r.chain.WouldDropMerge(r.at().Position) {
		t.Fatalf("the merge uploaded %d bytes, and the snapshot %d", mergeBytes, snapshotBytes)
	}
	lowest := r.base.Manifest().Layers[0]
	r.object(5, 3, true)
	if n := r.checkpoint(); n > 1<<10 || r.base.Manifest().Layers[0] == lowest {
		t.Errorf("the checkpoint uploaded %d bytes, and has the layers %v", n, r.base.Manifest().Layers)
	}
	r.check(r.base.Manifest(), r.sectors)
}

func TestSummedLayersOutlastTheirOwner(t *testing.T) {
	r := newStackRig(t, 1, 300)
	for range 3 {
		r.object(50, 3, true)
		r.chain.Distrust()
		r.checkpoint()
	}
	deletesLayers := func(w *Writer) bool {
		s, err := NewCollector(w).Survey(ctx, nil)
		noError(t, err)
		return slices.ContainsFunc(s.Objects, func(o StoredObject) bool { return o.Dead && o.Role == RolePart })
	}
	if !deletesLayers(r.o.Writer) {
		t.Error("the owner keeps a dead layer")
	}
	want := Want{Epoch: 2, Generation: r.o.Generation(), Writer: NewIdentity(uuid.New()), Attributes: r.o.Attributes(), Holds: math.MaxUint64}
	next, _, err := Attach(ctx, r.b, r.o.Writer.id, want, Replay{})
	if noError(t, err); deletesLayers(r.o.Writer) || deletesLayers(next) {
		t.Error("the checkpoints of a former owner make a layer dead")
	}
}

func TestLargestMaps(t *testing.T) {
	t.Run("level 4 refuses", func(t *testing.T) {
		defer func(n uint32) { format.MaxPlainObjects = n }(format.MaxPlainObjects)
		format.MaxPlainObjects = 1
		r := newStackRig(t, 1, 4000)
		r.object(4000, 1, true)
		_, _, err := r.write(true)
		if wantErr(t, err, ErrMapTooLarge); errors.Is(err, ErrInvalid) {
			t.Errorf("%v would stop the volume", err)
		}
		r.checkpoint()
	})
	t.Run("level 5 holds 64 TiB", func(t *testing.T) {
		r := newStackRig(t, 1, 1)
		r.object(0, 0, true)
		r.checkpoint()
		m := *r.base.Manifest()
		w := layers.NewLayerWriter(ctx, r.b, &m)
		w.Ranges = make([]layers.LayerPart, MaxHeader/format.LayerPartBytes+1)
		for i := range w.Ranges {
			w.Ranges[i].PartRef = PartRef{Index: uint32(i + 1), Bytes: MaxPart, Start: uint64(i) << 20, End: uint64(i+1) << 20}
		}
		w.Layer.Objects = 64 << 40 / sector / layers.RangeEntries * 3
		w.Finish(nil)
		m.Layers = []Layer{w.Layer}
		noError(t, errors.Join(w.Puts.Wait(), format.ValidateManifest(&m)))
		_, err := layers.ReadHead(ctx, w.Layer, r.b)
		noError(t, err)
	})
}
