package config

import (
	"strings"
	"testing"
)

func TestReloaded(t *testing.T) {
	const remote = "api: {listen: ':8443', tls_cert: /c, tls_key: /k, token_file: /t}\n"
	const schedule = "destage: {time_zone: Europe/Berlin, windows: [mon-fri 08:00-18:00 5MiB/s]}\n"
	complete := func(text string) Config {
		c, _, faults := Parse([]byte("data_dir: /d\n" + text))
		if faults = append(faults, c.Complete()...); len(faults) > 0 {
			t.Fatal(faults)
		}
		return c
	}
	for _, c := range []struct{ old, next, applied, restart string }{
		{remote + schedule, remote + schedule, "", ""},
		{"", schedule, "destage.time_zone destage.windows", ""},
		{"", "log: {level: debug, format: json}\nportals: [':3261']", "log.level", "portals log.format"},
		{remote, strings.Replace(remote, "/t", "/new", 1), "api.token_file", ""},
		{"", "cost: {egress_per_gib: 0}", "cost.egress_per_gib", ""},
		{remote, "", "", "api.listen api.tls_cert api.tls_key api.token_file"},
	} {
		old, next := complete(c.old), complete(c.next)
		now := old.Reloaded(next)
		applied, restart := strings.Join(Diff(old, now), " "), strings.Join(Diff(now, next), " ")
		if applied != c.applied || restart != c.restart {
			t.Errorf("%q to %q: applied %q, restart for %q", c.old, c.next, applied, restart)
		}
	}
}
