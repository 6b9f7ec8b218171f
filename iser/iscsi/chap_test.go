package iscsi

import (
	"encoding/hex"
	"testing"
)

// The expected values are the published digests of "abc".
func TestCHAPAlgorithms(t *testing.T) {
	for a, want := range map[CHAPAlgorithm]string{
		5: "900150983cd24fb0d6963f7d28e17f72",
		6: "a9993e364706816aba3e25717850c26c9cd0d89d",
		7: "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad",
		8: "3a985da74fe225b2045c172d6bd390bd855f086e3e9d525b46bfe24511431532",
	} {
		if got := a.response('a', []byte("b"), []byte("c")); hex.EncodeToString(got) != want || len(got) != a.size() {
			t.Errorf("algorithm %d of size %d: %x", a, a.size(), got)
		}
	}
}
