package snapshotcmd

import (
	"strings"
	"testing"
)

// A diff that lost its FROM would make a backup tool miss deallocated ranges.
func FuzzDiffArguments(f *testing.F) {
	f.Add("db", "a", "b")
	f.Add("db", "", "b")
	f.Add("db", "other@a", "b")
	f.Fuzz(func(t *testing.T, volume, from, to string) {
		plain := from != "" && to != "" && !strings.Contains(volume+from+to, "@")
		for _, args := range [][]string{{volume, from, to}, {volume + "@" + from, to}, {volume + "@" + from, volume + "@" + to}} {
			v, a, b, err := diffArguments(args)
			if plain && (err != nil || v != volume || a != from || b != to) || err == nil && (a == "" || strings.Contains(a+b, "@")) {
				t.Errorf("%q: %q %q %q %v", args, v, a, b, err)
			}
		}
	})
}
