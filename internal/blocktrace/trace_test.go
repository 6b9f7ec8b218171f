package blocktrace

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"
)

func FuzzParse(f *testing.F) {
	for _, text := range []string{"# a boot\n0 1 0\n-1 8 2\n", "-1 1 0", "0 0 0", "9223372036854775807 1 0", "1 2"} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		trace, err := Parse(strings.NewReader(text))
		if err != nil {
			return
		}
		if slices.ContainsFunc(trace, func(r Read) bool { return r.Offset < 0 || r.Length <= 0 }) {
			t.Errorf("an invalid read in %v", trace)
		}
		if again, err := Parse(strings.NewReader(trace.String())); err != nil || !slices.Equal(again, trace) {
			t.Errorf("%v became %v: %v", trace, again, err)
		}
	})
}

func TestConcurrentReadsAreOneWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		got, err := Trace{{0, 30, 0}, {0, 30, 1}, {0, 1, 0}, {0, 60, 0}}.Replay(func(_, n int64) error {
			time.Sleep(time.Duration(n) * time.Millisecond)
			return nil
		})
		if want := (Result{2, 91 * time.Millisecond}); err != nil || got != want {
			t.Errorf("got %v and %v, want %v", got, err, want)
		}
	})
}
