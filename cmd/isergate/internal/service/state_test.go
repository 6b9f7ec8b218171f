package service

import (
	"strings"
	"testing"
)

func TestAdvice(t *testing.T) {
	for _, c := range []struct {
		state State
		setUp bool
		want  string
	}{
		{State{"loaded", "inactive", "dead"}, true, `stopped: start it with "sudo systemctl start isergate"`},
		{State{"loaded", "inactive", "dead"}, false, `"sudo isergate init"`},
		{State{"loaded", "failed", "failed"}, false, `failed: find the cause with "sudo journalctl`},
		{State{"loaded", "activating", "auto-restart"}, true, "has failed"},
		{State{"loaded", "activating", "auto-restart-queued"}, true, "has failed"},
		{State{"loaded", "activating", "start"}, true, "status --wait"},
		{State{"loaded", "deactivating", "stop-sigterm"}, true, "is stopping"},
		{State{"loaded", "active", "running"}, true, "--api"},
		{State{"masked", "inactive", "dead"}, true, "systemctl unmask"},
		{State{"not-found", "inactive", "dead"}, true, "install the package"},
		{State{}, true, "service or container"},
	} {
		if got := c.state.Advice(c.setUp, "sudo "); !strings.Contains(got, c.want) || strings.Contains(got, "isergate serve") {
			t.Errorf("%+v: %s", c, got)
		}
	}
}
