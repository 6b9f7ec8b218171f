package portmap

import (
	"bytes"
	"encoding/hex"
	"strings"
	"testing"
)

func unhex(text string) []byte {
	b, _ := hex.DecodeString(strings.ReplaceAll(text, " ", ""))
	return b
}

// 192.0.2.7:40000, mapped to port 50000, asks for 192.0.2.1:3260.
const peers = "0cbc 9c40 0102030405060708 c0000207000000000000000000000000 c0000201000000000000000000000000"

var (
	request  = unhex("04 00 c350 " + peers + " c0000207000000000000000000000000")
	accepted = unhex("14 00 0000 " + peers)
)

func TestOnlyRequestsAreAnswered(t *testing.T) {
	padded := append(bytes.Clone(request), 0)
	for n := range len(padded) + 1 {
		for first := range 256 {
			padded[0] = byte(first)
			var want []byte
			validLength, validStart := n == 48 || n == 64, first == 4 || first == 6
			if validLength && validStart {
				want = append([]byte{0x10 | byte(first)}, accepted[1:]...)
			}
			got := answer(padded[:n])
			if !bytes.Equal(got, want) {
				t.Fatalf("the answer to %x is %x, want %x", padded[:n], got, want)
			}
		}
	}
}

func FuzzAnswer(f *testing.F) {
	f.Add(request)
	f.Add(accepted)
	f.Fuzz(func(t *testing.T, in []byte) {
		reply := answer(in)
		if len(reply) > len(in) || answer(reply) != nil {
			t.Errorf("the answer to %x is %x, which is longer or is answered itself", in, reply)
		}
	})
}
