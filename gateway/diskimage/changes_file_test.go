package diskimage

import (
	"bytes"
	"context"
	"os"
	"path/filepath"
	"testing"
)

func TestErasedRangeKeepsNoEarlierData(t *testing.T) {
	const size = 3 * MaxChunk
	first, second := bytes.Repeat([]byte{1}, MaxChunk), append(make([]byte, 2*Alignment), 2)
	second = append(second, make([]byte, sector-1)...)
	changes := Changes{Size: size, Each: func(_ context.Context, emit func(Change) error) error {
		for _, x := range []Change{{0, MaxChunk, first}, {MaxChunk, MaxChunk, first}, {sector, 2*MaxChunk - 2*sector, nil}, {sector, int64(len(second)), second}} {
			if err := emit(x); err != nil {
				return err
			}
		}
		return nil
	}}
	want := make([]byte, size)
	copy(want, first[:sector])
	copy(want[sector:], second)
	copy(want[2*MaxChunk-sector:], first[:sector])
	for format, write := range map[string]func(context.Context, string) error{
		Raw: changes.WriteFile,
		Qcow2: func(ctx context.Context, path string) error {
			return changes.WriteFullQcow2(ctx, path, Origin{Name: "v"})
		},
	} {
		path := filepath.Join(t.TempDir(), "image")
		if err := write(t.Context(), path); err != nil {
			t.Fatal(err)
		}
		f, err := os.Open(path)
		if err != nil {
			t.Fatal(err)
		}
		image, err := Open(f, Options{Format: format})
		if err != nil {
			t.Fatal(err)
		}
		var got bytes.Buffer
		if err := WriteRaw(t.Context(), &got, image); err != nil || !bytes.Equal(got.Bytes(), want) {
			t.Errorf("the %s image differs: %v", format, err)
		}
		image.Close()
	}
}
