package workingset

import (
	"math/rand/v2"
	"reflect"
	"slices"
	"testing"
)

var (
	example        = List{Starts: [][]uint32{{0, 9, 3}}, Hot: RunsOf([]uint32{5, 6, 7, 300}), Recent: []uint32{2}}
	encodedExample = []byte{1, 5, 10, 3, 0xc8, 4, 1, 2, 4, 1, 6, 0, 1, 16, 1, 13, 1}
)

func TestStoredForm(t *testing.T) {
	if got := example.Encode(); !slices.Equal(got, encodedExample) {
		t.Errorf("encoded as %v", got)
	}
	if got, err := Decode(encodedExample); err != nil || !reflect.DeepEqual(got, example) {
		t.Errorf("decoded as %v: %v", got, err)
	}
}

func TestRunsAreBoundedAndCutAnywhere(t *testing.T) {
	rng, lines := rand.New(rand.NewPCG(1, 1)), []uint32{0}
	for i := range 1 << 20 {
		lines = append(lines, lines[i]+1+rng.Uint32N(3))
	}
	runs := RunsOf(lines)
	if _, err := Decode(List{Hot: runs}.Encode()); err != nil || runs.Len() == len(lines) || runs.Len() < 1<<19 {
		t.Fatalf("%d lines are kept: %v", runs.Len(), err)
	}
	for runs.Len() > 0 {
		var got []uint32
		if got, runs = runs.Cut(1 + rng.IntN(99)); !slices.Equal(got, lines[:len(got)]) {
			t.Fatalf("got %v, want %v", got, lines[:len(got)])
		}
		lines = lines[len(got):]
	}
}

func FuzzDecode(f *testing.F) {
	for i := range encodedExample {
		f.Add(encodedExample[:i+1])
	}
	f.Add([]byte{1, 0, 5, 0, 0xff, 0xff, 0xff, 0x7f})
	f.Fuzz(func(t *testing.T, b []byte) {
		l, err := Decode(b)
		if err != nil {
			return
		}
		if l.OnceLines() > maxStarts*maxStartLines+maxRecentLines || l.Hot.Len() > maxRunsLines {
			t.Errorf("a list of %d bytes", l.Bytes())
		}
		if again, err := Decode(l.Encode()); err != nil || !reflect.DeepEqual(again, l) {
			t.Errorf("%v became %v: %v", l, again, err)
		}
	})
}

func TestRunsAmong(t *testing.T) {
	runs := RunsOf([]uint32{9, 10, 11, 3, 20})
	if got := runs.Among([]uint32{2, 3, 4, 10, 11, 12, 21}); !slices.Equal(got, []uint32{10, 11, 3}) {
		t.Errorf("got %v", got)
	}
}
