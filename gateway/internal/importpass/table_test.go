package importpass

import (
	"maps"
	"testing"

	"github.com/google/uuid"
)

func FuzzDecode(f *testing.F) {
	f.Add((&page{7: {1}, pageBlocks - 1: unknown}).encode())
	f.Add(index{0: uuid.Max, 1 << 17: {1}}.encode())
	f.Fuzz(func(t *testing.T, b []byte) {
		if p, err := decodePage(b); err == nil {
			if again, err := decodePage(p.encode()); err != nil || *again != *p {
				t.Fatalf("the page does not survive its encoding: %v", err)
			}
		}
		if x, err := decodeIndex(b); err == nil {
			if again, err := decodeIndex(x.encode()); err != nil || !maps.Equal(again, x) {
				t.Fatalf("the index does not survive its encoding: %v", err)
			}
		}
	})
}
