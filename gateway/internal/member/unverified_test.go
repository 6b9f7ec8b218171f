package member

import (
	"encoding/json"
	"slices"
	"testing"
)

func FuzzDecodeStarts(f *testing.F) {
	const stored = `[{"after":3,"tail":{"epoch":2,"lsn":7}}]`
	if text, _ := json.Marshal(decodeStarts(stored)); string(text) != stored {
		f.Fatalf("the stored format has become %s", text)
	}
	f.Add(stored)
	f.Add(`[{"after":-1}]`)
	f.Fuzz(func(t *testing.T, record string) {
		starts := decodeStarts(record)
		if text, err := json.Marshal(starts); err != nil || !slices.Equal(decodeStarts(string(text)), starts) {
			t.Fatalf("%q is stored again as %s: %v", record, text, err)
		}
	})
}
