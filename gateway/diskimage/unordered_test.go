package diskimage

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"
)

func unorderedStream(t testing.TB) []byte {
	var b bytes.Buffer
	if err := WriteUnordered(t.Context(), &b, Pieces{6, func(_ context.Context, emit func(Chunk) error) error {
		for _, c := range []Chunk{{4, []byte("ef")}, {0, []byte("a")}, {2, nil}, {2, []byte("c")}} {
			_ = emit(c) // a Buffer does not fail
		}
		return nil
	}}); err != nil {
		t.Fatal(err)
	}
	return b.Bytes()
}

func TestOnlyAWholeUnorderedStreamMakesAFile(t *testing.T) {
	stream, path := unorderedStream(t), filepath.Join(t.TempDir(), "image")
	for n := range len(stream) + 1 {
		p, err := ReadUnordered(bytes.NewReader(stream[:n]))
		if err == nil {
			err = p.WriteFile(t.Context(), path)
		}
		got, missing := os.ReadFile(path)
		if whole := n == len(stream); whole != (err == nil) || whole != (missing == nil) || whole && string(got) != "a\x00c\x00ef" {
			t.Fatalf("%d of %d bytes gave %q: %v", n, len(stream), got, err)
		}
	}
}

func FuzzReadUnordered(f *testing.F) {
	f.Add(unorderedStream(f))
	f.Fuzz(func(t *testing.T, stream []byte) {
		if p, err := ReadUnordered(bytes.NewReader(stream)); err == nil {
			_ = p.Each(t.Context(), func(c Chunk) error {
				if c.Offset < 0 || c.End() < c.Offset || c.End() > p.Size {
					t.Errorf("%d bytes at %d of %d", len(c.Data), c.Offset, p.Size)
				}
				return nil
			})
		}
	})
}
