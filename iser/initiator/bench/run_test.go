package bench

import (
	"bytes"
	"compress/gzip"
	"context"
	"slices"
	"testing"
)

// packingUnit appends all writes to one log, and reads as zeros.
type packingUnit struct {
	Unit
	log []byte
}

func (u *packingUnit) Read(_ context.Context, _ uint64, p []byte) error {
	clear(p)
	return nil
}

func (u *packingUnit) Write(_ context.Context, _ uint64, p []byte, _ bool) error {
	u.log = append(u.log, p...)
	return nil
}

func TestWrittenDataIsIncompressible(t *testing.T) {
	for _, pattern := range []Pattern{Write, RandWrite, RandRW} {
		for _, size := range []int{4 << 10, 64 << 10} {
			u := new(packingUnit)
			open := func(context.Context) (*Opened, error) {
				return &Opened{Unit: u, BlockSize: 512, Blocks: 1024, Close: func() {}}, nil
			}
			_, err := Run(t.Context(), Options{Pattern: pattern, BlockSize: size, Depth: 1, Count: 20, Seed: 1, Force: true, Open: open})
			if err != nil || len(u.log) < 2*size {
				t.Fatalf("%s of %d bytes wrote %d: %v", pattern, size, len(u.log), err)
			}
			for frame := range slices.Chunk(u.log, 64<<10) {
				var packed bytes.Buffer
				w := gzip.NewWriter(&packed)
				w.Write(frame)
				w.Close()
				if packed.Len() < len(frame) {
					t.Errorf("%s of %d bytes: %d bytes compress to %d", pattern, size, len(frame), packed.Len())
					break
				}
			}
		}
	}
}
