package volumelog

import (
	"maps"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/layers"
)

func mixedEntries(t testing.TB, n int) (entries []Entry) {
	r := newRand(t, 1)
	for i := range uint64(n) {
		e := Entry{Kind: ExtentKind(1 + r.IntN(3)), LSN: r.Uint64N(4), Offset: (3*i + r.Uint64N(2)) * sector, Length: (1 + r.Uint64N(2)) * sector}
		if e.Kind != ExtentZero {
			e.Location = Location{Epoch: 1, Seq: 1 + r.Uint64N(3), HeaderBlocks: 1 | uint16(r.IntN(4))<<14, Sector: r.Uint32N(300)}
		}
		if e.Kind == ExtentSame {
			e.BlockLength = sector
		}
		entries = append(entries, e)
	}
	return entries
}

func TestCheckpointsHaveTheirOwnParts(t *testing.T) {
	b := newMemBucket()
	o, entries := attach3(t, b, uuid.New(), false, true), mixedEntries(t, layers.RangeEntries+99)
	var m, older *Manifest
	for round := range 4 {
		o.puts(3)
		p, lsn, at := o.Stored()
		next, err := o.WriteMap(ctx, Checkpoint{p, lsn, at}, func(yield func(Entry, error) bool) {
			for i := 0; i < len(entries) && yield(entries[i], nil); i++ {
			}
		}, MapOptions{})
		noError(t, err)
		older, m = m, next
		_, err = o.CollectCheckpoints(ctx)
		noError(t, err)
		if len(m.Ranges) != 2 {
			t.Fatalf("round %d: parts %v", round, m.PartKeys())
		}
	}
	needed := slices.Concat(m.PartKeys(), older.PartKeys())
	slices.Sort(needed)
	if got := b.keys("checkpoint-part/"); !slices.Equal(got, needed) {
		t.Errorf("the bucket has %v, the manifests need %v", got, needed)
	}

	m, err := readManifestAt(ctx, b, m.Key(), o.keys)
	noError(t, err)
	var got []Entry
	live := map[Position]uint64{}
	read := func(e Entry) error {
		got = append(got, e)
		layers.AddUsage(live, &e)
		return nil
	}
	noError(t, ReadCheckpoint(ctx, b, m, read))
	if usage, err := ReadUsage(ctx, b, m); err != nil || !maps.Equal(usage, live) || !slices.Equal(got, entries) {
		t.Errorf("read back %d of %d entries, usage %v instead of %v: %v", len(got), len(entries), usage, live, err)
	}

	entries[0].LSN ^= 1
	b.set(m.Ranges[0].Key(), format.EncodeRange(entries[:m.Ranges[0].Entries]))
	wantErr(t, ReadCheckpoint(ctx, b, m, read), objectstore.ErrCorrupt)
}

func TestFormerOwnerLeavesItsSuccessorsCheckpoints(t *testing.T) {
	b, id := newMemBucket(), uuid.New()
	former, _ := attach(t, b, id, want(1, 1, 0), "a")
	next, _ := attach(t, b, id, want(2, 1, 0), "b")
	for range 3 {
		next.puts(1)
		next.checkpoint()
	}
	if n, err := former.CollectCheckpoints(ctx); n != 0 {
		t.Errorf("deleted %d objects: %v", n, err)
	}
}

func FuzzDecodeParts(f *testing.F) {
	f.Add(format.EncodeRange(mixedEntries(f, 9))[format.EnvelopeBytes:], uint32(9))
	f.Add(format.EncodeUsage([]format.ObjectUse{{Position: Position{Epoch: 1, Seq: 2}, Bytes: sector}})[format.EnvelopeBytes:], uint32(1))
	m := &Manifest{Position: Position{Epoch: 9, Seq: 9}, LSN: 1000, Attributes: testAttributes}
	f.Fuzz(func(t *testing.T, b []byte, n uint32) {
		p := &PartRef{Entries: n, End: m.SizeBytes}
		usage := layers.UsageChecker{Before: m.Position}
		if err := usage.Add(p, b); err != nil {
			checkError(t, err)
		} else if got := usage.Decode(); len(got) != int(n) {
			t.Fatalf("%d usage entries instead of %d", len(got), n)
		}
		decode := func(b []byte) (all []Entry, err error) {
			err = format.DecodeRange(m, p, b, func(e Entry) error {
				all = append(all, e)
				return nil
			})
			return all, err
		}
		entries, err := decode(b)
		if checkError(t, err); err != nil || n == 0 {
			return
		}
		if again, err := decode(format.EncodeRange(entries)[format.EnvelopeBytes:]); err != nil || !slices.Equal(again, entries) {
			t.Fatalf("entries changed in a round trip: %v", err)
		}
		if _, err := decode(b[:len(b)-1]); err == nil {
			t.Fatal("a truncated part was accepted")
		}
	})
}
