// Package service knows the installed systemd service: its state, what its unit lets the gateway
// use, and how to give it further directories.
package service

import (
	"context"
	"os"
	"os/exec"
	"strings"
	"time"
)

// Names and paths of the service, as in deploy/systemd/isergate.service.
const (
	Config = "/etc/isergate/isergate.yaml"
	Home   = "/var/lib/isergate"
	User   = "isergate"

	unitName = "isergate.service"
)

// State is what systemd says of the service. It is empty if systemd does not answer.
type State struct{ Load, Active, Sub string }

func systemdRuns() bool {
	_, err := os.Stat("/run/systemd/system")
	return err == nil
}

// Query asks systemd for the state of the service.
func Query() State {
	if !systemdRuns() {
		return State{}
	}
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	out, _ := exec.CommandContext(ctx, "systemctl", "show", "--property=LoadState,ActiveState,SubState", unitName).Output()
	values := map[string]string{}
	for line := range strings.FieldsSeq(string(out)) {
		key, value, _ := strings.Cut(line, "=")
		values[key] = value
	}
	return State{values["LoadState"], values["ActiveState"], values["SubState"]}
}

// Advice says why the service does not answer, and what to do. setUp means that it has data, or
// settings other than the sample's. sudo precedes each command that needs root.
func (s State) Advice(setUp bool, sudo string) string {
	command := func(text string) string { return `"` + sudo + text + `"` }
	log, start := command("journalctl -e -u isergate"), command("systemctl start isergate")
	switch {
	case s.Load == "masked":
		return "the service is masked: run " + command("systemctl unmask isergate") + " and " + start
	case s.Load == "not-found":
		return Config + " exists, but the service is not installed: install the package, and run " + start
	case s.Active == "active" || s.Active == "reloading":
		return "the service runs, but not at this socket: if data_dir or api.socket has changed since its start, name the old socket with --api; otherwise see " + log
	case s.Active == "deactivating":
		return "the service is stopping: start it again with " + start
	case s.Active == "activating" && !strings.HasPrefix(s.Sub, "auto-restart"):
		return "the service is starting: wait for it with " + command("isergate status --wait 10min") + ", or see " + log
	case s.Active == "activating" || s.Active == "failed":
		return "the service has failed: find the cause with " + log + " or " + command("isergate doctor") + ", and then run " + command("systemctl restart isergate")
	case !setUp:
		return "this node is not set up: run " + command("isergate init") + ", and then " + command("systemctl enable --now isergate")
	case s.Active == "":
		return "the installed gateway is not running: start its service or container, under systemd with " + start
	}
	return "the service is stopped: start it with " + start
}
