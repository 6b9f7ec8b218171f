package diskimage

import (
	"bytes"
	"context"
	"errors"
	"os"
	"strings"
	"testing"
)

func changesStream(t testing.TB, c Changes) []byte {
	var stream bytes.Buffer
	_ = WriteChanges(t.Context(), &stream, c) // the receiver reports a failure
	return stream.Bytes()
}

func sampleChanges() Changes {
	return changesOf(8192, Change{4096, sector, bytes.Repeat([]byte{7}, sector)}, Change{0, sector, nil})
}

func TestOnlyAWholeIncrementalStreamMakesAFile(t *testing.T) {
	dir := t.TempDir()
	writeFull(t, dir+"/full", "0", 8192, Chunk{0, bytes.Repeat([]byte{1}, 1024)})
	b, err := CheckBacking(dir+"/next", dir+"/full", "0", 8192)
	succeed(t, err)
	receive := func(stream []byte) error {
		c, err := ReadChanges(bytes.NewReader(stream))
		if err == nil {
			err = c.WriteQcow2(t.Context(), b, snapshotOrigin("1"))
		}
		if files, _ := os.ReadDir(dir); err != nil && len(files) != 1 {
			t.Fatalf("%v left %v", err, files)
		}
		return err
	}
	whole := changesStream(t, sampleChanges())
	for n := range whole {
		if err := receive(whole[:n]); !errors.Is(err, ErrInterrupted) {
			t.Fatalf("%d of %d bytes: %v", n, len(whole), err)
		}
	}
	short, failing := sampleChanges(), sampleChanges()
	short.DataBytes += sector
	failing.Each = func(context.Context, func(Change) error) error { return errors.New("lost object") }
	for want, stream := range map[string][]byte{
		"lacks 512 bytes":           changesStream(t, short),
		"lost object":               changesStream(t, failing),
		"512 bytes at offset 8192":  changesStream(t, changesOf(8192, Change{8192, sector, nil})),
		"1 bytes at offset 0":       changesStream(t, changesOf(8192, Change{0, 1, []byte{1}})),
		"not an incremental stream": unorderedStream(t),
	} {
		if err := receive(stream); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("want %q, got %v", want, err)
		}
	}
	succeed(t, receive(whole))
	if disk, err := readImage(t, dir+"/next"); err != nil || disk[0] != 0 || disk[sector] != 1 || disk[4096] != 7 {
		t.Errorf("the overlay reads wrong: %v", err)
	}
}

func TestProgressOfChangesCountsOnlyData(t *testing.T) {
	var last int64
	c := sampleChanges().WithProgress(func(done int64) { last = done })
	succeed(t, c.Each(t.Context(), func(Change) error { return nil }))
	if last != sector || c.DataBytes != sector {
		t.Errorf("%d of %d bytes", last, c.DataBytes)
	}
}

func FuzzReadChanges(f *testing.F) {
	f.Add(changesStream(f, sampleChanges()))
	f.Fuzz(func(t *testing.T, stream []byte) {
		c, err := ReadChanges(bytes.NewReader(stream))
		if err != nil {
			return
		}
		_ = c.Each(t.Context(), func(x Change) error {
			if x.Offset < 0 || x.Length <= 0 || x.Length > c.Size-x.Offset || x.Data != nil && int64(len(x.Data)) != x.Length {
				t.Errorf("%d bytes at offset %d of %d", x.Length, x.Offset, c.Size)
			}
			return nil
		})
	})
}
