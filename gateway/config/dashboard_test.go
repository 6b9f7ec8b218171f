package config

import "testing"

func TestDashboardNeedsItsOwnPort(t *testing.T) {
	for listen, want := range map[string]int{"127.0.0.1:8443": 1, "127.0.0.1:0": 0} {
		c, _, faults := Parse([]byte("data_dir: /d\napi: {tls_cert: /c, tls_key: /k, token_file: /t}"))
		c.API.Listen, c.Dashboard.Listen = listen, listen
		if faults = append(faults, c.Complete()...); len(faults) != want {
			t.Errorf("%s: got %v, want %d faults", listen, faults, want)
		}
	}
}
