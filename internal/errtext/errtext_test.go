package errtext

import (
	"strings"
	"testing"
)

func TestPlain(t *testing.T) {
	for text, want := range map[string]string{
		"cluster: refused: node a is gone":                     "node a is gone",
		"volume db: cache: volumelog: no such snapshot: retry": "volume db: no such snapshot: retry",
		"cache: a\nvolumelog: b; objectstore: c":               "a\nb; c",
		"volume cache: not served":                             "volume cache: not served",
		`invalid name "a: cache: b": cache: too long`:          `invalid name "a: cache: b": too long`,
		"cache.journal: too small":                             "cache.journal: too small",
	} {
		if got := Plain(text); got != want {
			t.Errorf("%q gives %q, want %q", text, got, want)
		}
	}
}

func FuzzPlain(f *testing.F) {
	f.Add(`volume "a\": cache: ": cluster: refused: cache: b`)
	f.Fuzz(func(t *testing.T, text string) {
		if got := Plain(text); len(got) > len(text) || strings.HasPrefix(got, "cache: ") || strings.Count(got, `"`) != strings.Count(text, `"`) {
			t.Errorf("%q gives %q", text, got)
		}
	})
}
