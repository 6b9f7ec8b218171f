package health

import (
	"testing"
	"unicode/utf8"

	"github.com/isergate/isergate/gateway/internal/paths"
)

func FuzzLoginKey(f *testing.F) {
	f.Add("iqn.2026-11.com.example:t", `a"/b`+"\xff")
	f.Add(`login/n/"t""i"`, "")
	f.Fuzz(func(t *testing.T, target, initiator string) {
		want := paths.Use{Node: "n", Target: target, Initiator: initiator}
		key := loginKey(want)
		if got, ok := parseLoginKey(key); !ok || got != want || !utf8.ValidString(key) {
			t.Errorf("%q is %+v, %t", key, got, ok)
		}
		if got, ok := parseLoginKey(target); ok && loginKey(got) != target {
			t.Errorf("%q is %+v", target, got)
		}
	})
}
