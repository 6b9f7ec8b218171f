package volumelog

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

// chainRig is a writer whose map is an array of sectors. Its objects have no payload: only the map
// and the chain hear of their extents.
type chainRig struct {
	t       testing.TB
	b       *memBucket
	o       *owner
	chain   *Chain
	rng     *rand.Rand
	sectors []Entry
	table   *SnapshotTable
}

func newChainRig(t testing.TB, seed uint64, sectors int) *chainRig {
	r := &chainRig{t: t, b: newMemBucket(), rng: rand.New(rand.NewPCG(seed, 0)), sectors: make([]Entry, sectors)}
	r.o = attach3(t, r.b, uuid.UUID{1}, false, seed%2 == 0)
	r.chain = NewChain(r.o.Writer)
	return r
}

// object adds an object with n random extents of up to so many sectors. A third are not data.
func (r *chainRig) object(n, length int, noted bool) {
	var b Builder
	noError(r.t, b.Reset(0, 0))
	h, body := r.o.finishNext(&b, nil)
	noError(r.t, r.o.Put(ctx, h.Seq, body))
	var payload uint32
	for range n {
		at := r.rng.IntN(len(r.sectors))
		end, kind := min(at+1+r.rng.IntN(length), len(r.sectors)), []ExtentKind{ExtentZero, ExtentSame, ExtentData}[min(r.rng.IntN(6), 2)]
		h.Extents = append(h.Extents, Extent{Kind: kind, Offset: uint64(at) * sector, Length: uint64(end-at) * sector})
		for i := at; i < end; i++ {
			e := Entry{Kind: kind, LSN: h.LastLSN, Offset: uint64(i) * sector, Length: sector, Location: Location{Epoch: 1, Seq: h.Seq, HeaderBlocks: 1, Sector: payload}}
			switch kind {
			case ExtentZero:
				e = Entry{}
			case ExtentSame:
				e.BlockLength = sector
			default:
				payload++
			}
			r.sectors[i] = e
		}
		payload++
	}
	if noted {
		r.chain.Note(h)
	}
}

func (r *chainRig) write(snapshot bool) (*Manifest, int64, error) {
	p, lsn, at := r.o.Stored()
	o := MapOptions{Snapshots: r.table}
	if snapshot {
		o = MapOptions{Snapshot: uuid.New()}
	}
	m, uploaded, err := r.chain.Write(ctx, Checkpoint{p, lsn, at}, func(yield func(Entry, error) bool) {
		for _, e := range r.sectors {
			if e.Length > 0 && !yield(e, nil) {
				return
			}
		}
	}, r.table, o)
	if snapshot && err == nil {
		r.object(0, 0, true)
		r.table, err = r.table.Apply(TableEdit{Op: EditCreate, New: Snapshot{ID: m.Snapshot, Name: fmt.Sprint("s", p.Seq), Position: p}}, lsn+1)
	}
	return m, uploaded, err
}

func (r *chainRig) mustWrite(snapshot bool) (*Manifest, int64) {
	r.t.Helper()
	m, uploaded, err := r.write(snapshot)
	noError(r.t, err)
	return m, uploaded
}

// check reads a manifest anew, and compares its map and its usage with the given sectors.
func (r *chainRig) check(m *Manifest, want []Entry) map[Position]uint64 {
	r.t.Helper()
	m, err := readManifestAt(ctx, r.b, m.Key(), r.o.keys)
	noError(r.t, err)
	got, live := make([]Entry, len(want)), map[Position]uint64{}
	noError(r.t, ReadCheckpoint(ctx, r.b, m, func(e Entry) error {
		layers.AddUsage(live, &e)
		for at := e.Offset; at < e.End(); at += sector {
			got[at/sector] = e.Part(at, at+sector)
		}
		return nil
	}))
	if usage, err := ReadUsage(ctx, r.b, m); err != nil || !maps.Equal(usage, live) || !slices.Equal(got, want) {
		r.t.Fatalf("%s with %d layers has a wrong map, or the usage %v instead of %v: %v", m.Key(), len(m.Layers), usage, live, err)
	}
	return live
}

func TestChainKeepsEveryMap(t *testing.T) {
	unsteady(t)
	for seed := range uint64(12) {
		r := newChainRig(t, seed, 600)
		r.object(400, 3, true)
		var snapshots []map[Position]uint64
		for range 60 {
			for range r.rng.IntN(3) {
				r.object(1+r.rng.IntN(6), []int{2, 2, 2, 90}[r.rng.IntN(4)], r.rng.IntN(12) > 0)
			}
			switch r.rng.IntN(16) {
			case 0:
				r.chain.Forget()
				r.object(0, 0, true)
			case 1:
				r.chain.Distrust()
			case 2:
				r.b.failNth(1+r.rng.IntN(5), objectstore.ErrTransient)
			}
			snapshot := r.rng.IntN(2) == 0
			m, _, err := r.write(snapshot)
			if r.b.failNth(1<<30, nil); err != nil {
				r.object(0, 0, true)
			} else if usage := r.check(m, r.sectors); snapshot {
				snapshots = append(snapshots, usage)
			}
		}

		window := Window{From: Position{Epoch: 1, Seq: 9}, To: Position{Epoch: 1, Seq: 90}}
		reach, err := new(UsageCache).Reach(ctx, r.b, r.o.id, r.table.All(), r.o.keys, window)
		noError(t, err)
		want := map[Position]use{}
		for i, usage := range snapshots {
			for p, bytes := range usage {
				if u := want[p]; window.Has(p) && bytes > u.most {
					want[p] = use{bytes, u.most, i}
				} else if window.Has(p) {
					want[p] = use{u.most, max(u.second, bytes), u.holder}
				}
			}
		}
		if !maps.Equal(reach.data, want) {
			t.Fatalf("seed %d: the snapshots use %v, want %v", seed, reach.data, want)
		}
	}
}

func TestChainCostFollowsChange(t *testing.T) {
	cost := func(sectors int) (total int64) {
		r := newChainRig(t, 1, sectors)
		r.object(sectors, 1, true)
		r.mustWrite(true)
		for i := range 40 {
			r.object(4, 1, true)
			m, uploaded := r.mustWrite(i%4 > 0)
			if total += uploaded; len(m.Layers) > 12 {
				t.Fatalf("%d layers", len(m.Layers))
			}
		}
		r.chain = NewChain(r.o.Writer) // as after a failover
		m, uploaded := r.mustWrite(false)
		r.check(m, r.sectors)
		return total + uploaded
	}
	if small, large := cost(4000), cost(40000); large > small*5/4 || large > 64<<10 {
		t.Errorf("%d bytes of layers for a small map, and %d for ten times its size", small, large)
	}
}

// refusing fails the put of every checkpoint's manifest, which may still arrive later.
type refusing struct{ objectstore.Bucket }

func (b refusing) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	if strings.Contains(key, "/checkpoint/") {
		return objectstore.ErrUnknown
	}
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestChainContinuesFromAFailedAttempt(t *testing.T) {
	unsteady(t)
	r := newChainRig(t, 1, 300)
	r.object(200, 2, true)
	first, _ := r.mustWrite(false)
	r.object(1, 1, true)
	r.chain.Distrust() // the attempt drops the first layer, so a collector that sees it may delete that
	r.o.b = refusing{r.b}
	_, _, err := r.write(false)
	wantErr(t, err, objectstore.ErrUnknown)
	r.o.b = r.b
	r.object(1, 1, true)
	m, _ := r.mustWrite(false)
	if r.check(m, r.sectors); len(m.Layers) != 2 || m.Layers[0] == first.Layers[0] {
		t.Errorf("layers %v after %v", m.Layers, first.Layers)
	}
}

func TestChainWithManyDiscards(t *testing.T) {
	r := newChainRig(t, 1, 60000)
	r.object(40000, 2, true)
	r.mustWrite(false)
	r.object(8*maxDiscards, 1, true)
	if n := len(r.chain.discards); n > maxDiscards {
		t.Errorf("it remembers %d discards", n)
	}
	m, _ := r.mustWrite(false)
	r.check(m, r.sectors)

	for _, limit := range []uint64{1, m.Entries / 2, m.Entries + 1} {
		var n, end uint64
		err := layers.ReadInParallel(ctx, r.b, m, func(e Entry) error {
			if n++; n == limit || e.Offset < end {
				return io.EOF
			}
			end = e.End()
			return nil
		})
		if n != min(limit, m.Entries) || (err == io.EOF) != (limit <= m.Entries) || m.Entries <= layers.RangeEntries {
			t.Errorf("%d of %d entries with a limit of %d: %v", n, m.Entries, limit, err)
		}
	}
}

func TestLayerSurvivesTheLossOfOneCopy(t *testing.T) {
	r := newChainRig(t, 2, 4000)
	r.object(3000, 1, true)
	r.mustWrite(false)
	r.object(5, 1, true)
	m, _ := r.mustWrite(false)
	keys := m.PartKeys()
	if len(m.Layers) != 2 || len(keys) != 6 {
		t.Fatalf("parts %v", keys)
	}
	repair := func() (n int, err error) {
		for _, l := range m.Layers {
			repaired, failure := l.Repair(ctx, r.b)
			n, err = n+repaired, cmp.Or(err, failure)
		}
		return n, err
	}
	for i, key := range keys {
		intact := r.b.body(key)
		for _, damage := range []func(){
			func() { noError(t, r.b.Delete(ctx, key)) },
			func() { r.b.set(key, intact[:len(intact)-1]) },
			func() { r.b.set(key, r.b.body(keys[(i+2)%len(keys)])) },
		} {
			damage()
			r.check(m, r.sectors)
			if n, err := repair(); n != 1 || err != nil || !bytes.Equal(r.b.body(key), intact) {
				t.Fatalf("%s: %d repaired: %v", key, n, err)
			}
		}
	}

	noError(t, r.b.Delete(ctx, keys[4:]...))
	_, err := repair()
	wantErr(t, err, objectstore.ErrNotFound)
	wantErr(t, ReadCheckpoint(ctx, r.b, m, func(Entry) error { return nil }), objectstore.ErrNotFound)
	r.object(1, 1, false) // the next map has to be compared with this one
	m, _ = r.mustWrite(false)
	r.check(m, r.sectors)
}

func TestWrongLayersFailBeforeTheLastEntry(t *testing.T) {
	r := newChainRig(t, 1, 300)
	r.object(200, 2, true)
	r.mustWrite(false)
	r.object(30, 1, true)
	m, _ := r.mustWrite(false)
	m.Layers[0], m.Layers[1] = m.Layers[1], m.Layers[0]
	var n uint64
	wantErr(t, ReadCheckpoint(ctx, r.b, m, func(Entry) error { n++; return nil }), objectstore.ErrCorrupt)
	if n >= m.Entries {
		t.Errorf("all %d entries were handed out", n)
	}
}

func FuzzDecodeLayerHead(f *testing.F) {
	r := newChainRig(f, 1, 30)
	r.object(9, 2, true)
	m, _ := r.mustWrite(false)
	l := m.Layers[0]
	f.Add(r.b.body(format.LayerKey(&l, 0, 0))[format.EnvelopeBytes:], l.Entries)
	f.Fuzz(func(t *testing.T, b []byte, entries uint64) {
		l.Entries = entries
		h, err := layers.DecodeLayerHead(l, b)
		if checkError(t, err); err != nil {
			return
		}
		if !bytes.Equal(h.Encode()[format.EnvelopeBytes:], b) {
			t.Fatal("the head changed in a round trip")
		}
		_, err = h.ReadUsage(ctx, r.b)
		checkError(t, err)
		for _, err := range layers.LayerEntries(ctx, r.b, m, []*layers.LayerHead{h}, nil) {
			checkError(t, err)
		}
	})
}
