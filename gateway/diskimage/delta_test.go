package diskimage

import (
	"bytes"
	"context"
	"math/rand/v2"
	"slices"
	"testing"
)

// choppedDisk has holes, and chunks of any aligned size.
type choppedDisk struct {
	data []byte
	rng  *rand.Rand
}

func (d choppedDisk) Size() int64 { return int64(len(d.data)) }

func (d choppedDisk) Next(_ context.Context, off int64) (Chunk, error) {
	for off < d.Size() && isZero(d.data[off:min(off+Alignment, d.Size())]) && d.rng.IntN(50) > 0 {
		off = min(off+Alignment, d.Size())
	}
	end := min(off+Alignment*(1+d.rng.Int64N(40)), d.Size())
	return Chunk{off, slices.Clone(d.data[off:end])}, nil
}

func TestDeltaHoldsExactlyTheChangedBlocks(t *testing.T) {
	const blocks = 40
	rng, volume := rand.New(rand.NewPCG(1, 2)), make([]byte, blocks*DeltaBlock)
	for round := range 30 {
		disk := slices.Clone(volume[:len(volume)-rng.IntN(DeltaBlock)])
		for range rng.IntN(6) {
			part := disk[rng.IntN(len(disk)):]
			copy(part, bytes.Repeat([]byte{byte(rng.IntN(3))}, 1<<rng.IntN(22)))
		}
		want := append(slices.Clone(disk), zeros[:len(volume)-len(disk)]...)
		var delta bytes.Buffer
		if err := WriteDelta(t.Context(), &delta, choppedDisk{disk, rng}, func(context.Context, int64) (all []byte, _ int64, _ error) {
			for b := range slices.Chunk(volume, DeltaBlock) {
				d := DigestOf(b)
				all = append(all, d[:]...)
			}
			return all, DeltaPage, nil
		}); err != nil {
			t.Fatal(err)
		}
		reader := DeltaReader{From: &delta}
		for r := (DeltaRecord{}); r.Kind != DeltaEnd; {
			var err error
			if r, err = reader.Next(); err != nil {
				t.Fatal(err)
			}
			for at := r.Offset; at < r.End(); at += DeltaBlock {
				b := volume[at:][:DeltaBlock]
				if bytes.Equal(b, want[at:][:DeltaBlock]) {
					t.Fatalf("round %d: the unchanged block at %d was sent", round, at)
				}
				if clear(b); r.Kind == DeltaData && isZero(b[:copy(b, r.Data[at-r.Offset:])]) {
					t.Fatalf("round %d: the zeros at %d were sent as data", round, at)
				}
			}
		}
		if !bytes.Equal(volume, want) {
			t.Fatalf("round %d: the volume differs from the disk", round)
		}
	}
}

// emptyDisk is one hole.
type emptyDisk int64

func (d emptyDisk) Size() int64                                { return int64(d) }
func (d emptyDisk) Next(context.Context, int64) (Chunk, error) { return Chunk{Offset: int64(d)}, nil }

func TestDeltaSkipsCommonHolesAndSplitsAtPages(t *testing.T) {
	const size, first = 64 << 40, 1000 * DeltaPage
	var delta bytes.Buffer
	var fetches int
	if err := WriteDelta(t.Context(), &delta, emptyDisk(size), func(_ context.Context, at int64) ([]byte, int64, error) {
		if fetches++; at < first {
			return nil, first, nil
		} else if at < first+2*DeltaPage {
			return bytes.Repeat([]byte{1}, DeltaPage/DeltaBlock*len(Digest{})), at + DeltaPage, nil
		}
		return nil, size, nil
	}); err != nil || fetches != 4 {
		t.Fatalf("%d requests for digests: %v", fetches, err)
	}
	reader := DeltaReader{From: &delta}
	for _, at := range []int64{first, first + DeltaPage} {
		if r, err := reader.Next(); err != nil || r.Kind != DeltaZero || r.Offset != at || r.Length != DeltaPage {
			t.Fatalf("at %d: %+v, %v", at, r, err)
		}
	}
}

func FuzzDeltaReader(f *testing.F) {
	var seed bytes.Buffer
	for _, r := range []DeltaRecord{{DeltaData, 0, 2, []byte("ab")}, {DeltaZero, DeltaBlock, 5, nil}, {DeltaEnd, DeltaPage, 0, nil}} {
		_ = WriteDeltaRecord(&seed, r)
	}
	f.Add(seed.Bytes())
	f.Fuzz(func(t *testing.T, input []byte) {
		var again bytes.Buffer
		reader := DeltaReader{From: bytes.NewReader(input)}
		for end := int64(0); ; {
			r, err := reader.Next()
			if err != nil {
				break
			}
			if r.Offset < end || r.Length < 0 || r.Length > 0 && r.Offset/DeltaPage != (r.End()-1)/DeltaPage {
				t.Fatalf("accepted %d bytes at %d after %d", r.Length, r.Offset, end)
			}
			end, _ = r.End(), WriteDeltaRecord(&again, r)
		}
		if !bytes.HasPrefix(input, again.Bytes()) {
			t.Fatal("the records encode differently")
		}
	})
}
