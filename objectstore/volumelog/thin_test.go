package volumelog

import (
	"bytes"
	"cmp"
	"context"
	"math/rand/v2"
	"os"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// thinRig has an object of which a snapshot needs only the sectors in kept, and two checkpoints.
type thinRig struct {
	t     testing.TB
	b     *memBucket
	o     *owner
	data  []byte
	start Location
	kept  []Entry
	table *SnapshotTable
}

func newThinRig(t testing.TB, b *memBucket, o *owner) *thinRig {
	r := &thinRig{t: t, b: b, o: o, data: textBytes(5 * FramePayload)}
	_, _ = rand.NewChaCha8([32]byte{}).Read(r.data[2*FramePayload:]) // never fails
	clear(r.data[4*sector : 6*sector])
	h, _ := o.putData(r.data)
	r.start = format.PayloadStart(h)
	whole := Entry{Kind: ExtentData, LSN: 1, Length: uint64(len(r.data)), Location: r.start}
	for _, run := range [][2]uint64{{0, 1}, {4, 6}, {120, 260}, {300, 301}, {639, 640}} {
		r.kept = append(r.kept, whole.Part(run[0]*sector, run[1]*sector))
	}
	chain := NewChain(o.Writer)
	for i := range 3 {
		p, lsn, at := o.Stored()
		options, entries := MapOptions{Snapshots: r.table}, r.kept[:0]
		if i == 0 {
			options, entries = MapOptions{Snapshot: uuid.UUID{9}}, r.kept
		}
		_, _, err := chain.Write(ctx, Checkpoint{p, lsn, at}, func(yield func(Entry, error) bool) {
			for i := 0; i < len(entries) && yield(entries[i], nil); i++ {
			}
		}, r.table, options)
		noError(t, err)
		r.table = cmp.Or(r.table, &SnapshotTable{Snapshots: []Snapshot{{ID: uuid.UUID{9}, Name: "old", LSN: lsn + 1, Position: p}}})
		var builder Builder
		noError(t, builder.Reset(0, 0))
		h, body := o.finishNext(&builder, func(h *Header) { h.Snapshots = r.table })
		noError(t, o.Put(ctx, h.Seq, body))
	}
	return r
}

func (r *thinRig) survey(c *Collector) *Survey {
	s, err := c.Survey(ctx, r.table.All())
	noError(r.t, err)
	return s
}

func (r *thinRig) thin() {
	c := NewCollector(r.o.Writer)
	s := r.survey(c)
	i := slices.IndexFunc(s.Objects, func(o StoredObject) bool { return o.SnapshotBytes > 0 })
	plans, err := c.PlanThinning(ctx, s, []*StoredObject{&s.Objects[i]})
	if err != nil || len(plans) != 1 || plans[0].Bytes != s.Objects[i].SnapshotBytes {
		r.t.Fatalf("plans %+v: %v", plans, err)
	}
	_, err = c.Thin(ctx, plans[0], func(context.Context, int64) error { return nil })
	noError(r.t, err)
}

func (r *thinRig) collect() {
	c := NewCollector(r.o.Writer)
	noError(r.t, c.Delete(ctx, r.survey(c), func(*StoredObject) bool { return true }, func(*StoredObject) {}))
}

// check reads every run of frames. It must have exactly the kept sectors.
func (r *thinRig) check(reader Reader) {
	r.t.Helper()
	for first := range 5 {
		for n := 1; first+n <= 5; n++ {
			f, err := reader.FetchData(ctx, r.b, r.o.id, r.start, first, n, make([]byte, n*MaxFrameBytes))
			noError(r.t, err)
			frames, err := f.Decode()
			noError(r.t, err)
			got := slices.Concat(frames...)
			for i := 0; i < n*FramePayload; i += sector {
				at := uint64(first*FramePayload + i)
				kept := slices.ContainsFunc(r.kept, func(e Entry) bool { return e.Offset <= at && at < e.End() })
				if f.Has(r.start.Add(at), sector) != kept || kept && !bytes.Equal(got[i:i+sector], r.data[at:at+sector]) {
					r.t.Fatalf("frames %d to %d: byte %d is wrong; kept: %v", first, first+n, at, kept)
				}
			}
			if f.Has(r.start, 2*sector) {
				r.t.Fatal("a range with a hole counts as present")
			}
		}
	}
	noError(r.t, reader.VerifyData(ctx, r.b, r.o.id, r.start.Position()))
}

func TestThinnedObjectHasExactlyWhatIsNeeded(t *testing.T) {
	eachEncoding(t, func(t *testing.T, b *memBucket, o *owner) {
		r, reader := newThinRig(t, b, o), Reader{Keys: o.keys, Tables: NewTableCache(1 << 20)}
		original := LogKey(o.id, r.start.Position())
		for range 2 { // the second time from the thinned object, while a reader has its index
			r.thin()
			r.collect()
			if keys := b.keys(original); len(keys) != 1 || keys[0] == original || len(b.body(keys[0])) > 80<<10 {
				t.Fatalf("the bucket has %v", keys)
			}
			r.check(reader)
			r.check(Reader{Keys: o.keys})
		}

		_, err := (&walker{b: b, id: o.id, pos: r.start.Position()}).fencer(NewIdentity(uuid.New()), 1, Attributes{})(ctx)
		noError(t, err)
		if r.collect(); len(b.keys(original)) != 2 {
			t.Fatalf("with a late fence, the bucket has %v", b.keys(original))
		}
		r.check(Reader{Keys: o.keys})

		backup := newMemBucket()
		if done, err := (&Mirror{From: b, To: backup}).Run(ctx); err != nil || done[0].Err != nil {
			t.Fatalf("%+v: %v", done, err)
		}
		noError(t, CheckCopy(ctx, backup, o.id, Uploaded{}, DepthPayloads))
		thinned := b.keys(original)[1]
		body := b.body(thinned)
		body[len(body)-9]++
		b.set(thinned, body)
		for bucket, damaged := range map[*memBucket]int{backup: 0, b: 1} {
			if v, err := reader.Inspect(ctx, bucket, o.id, true); err != nil || v.Err != nil || len(v.Damaged) != damaged {
				t.Errorf("%+v: %v", v, err)
			}
		}
	})
}

func TestCorruptThinnedObjectReplacesNothing(t *testing.T) {
	b := newMemBucket()
	r := newThinRig(t, b, attach3(t, b, uuid.New(), false, false))
	original := LogKey(r.o.id, r.start.Position())
	r.thin()
	thinned := b.keys(original)[1]
	body := b.body(thinned)
	b.set(thinned, body[:len(body)-1])
	if r.collect(); b.body(original) == nil {
		t.Fatal("the original was deleted")
	}

	// An operator "repairs" a missing object by renaming its thinned version.
	b.set(original, body)
	noError(t, b.Delete(ctx, thinned))
	_, err := Reader{}.ReadFrames(ctx, b, r.o.id, r.start, 0, 1, make([]byte, FrameBytes))
	wantErr(t, err, objectstore.ErrCorrupt)
}

// The fixture has layered maps and thinned objects. Like that of format 3, it is never regenerated.
const goldenLevel4 = "testdata/level4.zip"

func TestGoldenLevel4(t *testing.T) {
	if os.Getenv("ISERGATE_RECORD") == "level4" {
		b := newMemBucket()
		for id, encrypt := range goldenVolumes {
			r := newThinRig(t, b, attach3(t, b, id, true, encrypt))
			r.thin()
			r.collect()
		}
		saveGolden(t, goldenLevel4, b)
	}
	for id, encrypted := range goldenVolumes {
		scratch := newMemBucket()
		r := newThinRig(t, scratch, attach3(t, scratch, id, true, encrypted))
		r.b = loadGolden(t, goldenLevel4)
		reader := Reader{Keys: testKeys(id, false)}
		r.check(reader)
		if v, err := reader.Inspect(ctx, r.b, id, true); err != nil || v.Err != nil || len(v.Damaged) > 0 || v.Authenticated != encrypted {
			t.Fatalf("%+v: %v", v, err)
		}
	}
}

func FuzzThinIndex(f *testing.F) {
	b := loadGolden(f, goldenLevel4)
	key := b.keys(LogKey(uuid.UUID{1}, Position{Epoch: 1, Seq: 1}))[0]
	f.Add(b.body(key)[:HeaderBlock])
	f.Fuzz(func(t *testing.T, header []byte) {
		h, err := DecodeHeader(resealed(header))
		thin := newThinObject(uuid.UUID{1}, key)
		if err == nil && thin.accept(h) == nil {
			_, err = thin.fetch(ctx, b, Reader{}, 0, 5, make([]byte, 5*FramePayload))
			checkError(t, err)
		}
	})
}
