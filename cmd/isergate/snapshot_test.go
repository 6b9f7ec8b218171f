package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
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

func TestListFailuresAreGroupedByCause(t *testing.T) {
	var failures listFailures
	for i, name := range []string{"db", "web1", "web2", "web3"} {
		failures.add(api.Volume{Name: name, UUID: "id-" + name}, fmt.Errorf("the owner of volume %s is unreachable from port %d", name, 4000+i))
	}
	failures.add(api.Volume{Name: "new", UUID: "id-new"}, api.Errorf(api.CodeConflict, "volume id-new is not open yet"))
	lines := strings.Split(failures.err().Error(), "\n")
	if len(lines) != 2 || !strings.Contains(lines[0], "4 volumes (db, web1, web2, ...)") || !strings.Contains(lines[1], "of volume new:") {
		t.Errorf("%q", lines)
	}
}
