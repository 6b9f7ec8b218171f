package volumelog

import (
	"errors"
	"slices"
	"testing"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

func FuzzRecord(f *testing.F) {
	good, err := encodeRecord(magicSettings, Settings{Ack: "object", UploadAhead: 16})
	if err != nil {
		f.Fatal(err)
	}
	f.Add(good)
	f.Add(good[:100])
	f.Fuzz(func(t *testing.T, b []byte) {
		if b = slices.Clone(b); len(b) >= format.EnvelopeBytes {
			format.Seal(b) // let mutations past the checksum
		}
		var s Settings
		err := decodeRecord(b, magicSettings, &s)
		if err != nil && !errors.Is(err, objectstore.ErrCorrupt) && !errors.Is(err, ErrVersion) {
			t.Fatalf("unclassified error: %v", err)
		}
		if err == nil && decodeRecord(b[:len(b)-1], magicSettings, &s) == nil {
			t.Fatal("a truncated record was accepted")
		}
	})
}
