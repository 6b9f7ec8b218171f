package journal

import (
	"testing"

	"github.com/google/uuid"
)

func FuzzSpillIndex(f *testing.F) {
	rec := Record{Kind: KindData, Length: 5000, PayloadBytes: 5000}
	f.Add(appendSpillEntry(appendSpillEntry(nil, &Record{Kind: KindFence}, Location{1, 2}, nil), &rec, Location{1, 2}, []uint32{1, 2}))
	f.Fuzz(func(t *testing.T, b []byte) {
		recs, sums, err := decodeSpillIndex(b)
		if err != nil {
			return
		}
		var again []byte
		for _, r := range recs {
			again = appendSpillEntry(again, &r.Record, r.loc, sums[r.at:][:r.payloadBlocks()])
		}
		if len(again) != len(b) {
			t.Errorf("%d bytes decode to records of %d", len(b), len(again))
		}
	})
}

func FuzzSpillManifest(f *testing.F) {
	seed, _ := (&manifest{Through: 3, From: map[uuid.UUID]uint64{volumeA: 2}, Files: []spillInfo{{Number: 1}}}).encode()
	f.Add(seed)
	f.Fuzz(func(t *testing.T, b []byte) {
		if _, err := decodeManifest(b); err != nil {
			return
		}
		for n := range b {
			if _, err := decodeManifest(b[:n]); err == nil {
				t.Fatalf("the first %d of %d bytes are accepted", n, len(b))
			}
		}
	})
}
