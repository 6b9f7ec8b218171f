package host

import (
	"context"
	"strings"

	"github.com/isergate/isergate/gateway/api"
)

// defaultTimer is open-iscsi's value for each of the timers. Any other is an administrator's.
const defaultTimer = "5"

// timers let the host leave a node that has stopped answering within seconds.
var timers = []struct {
	setting   string // in a node record
	attribute string // of a connection in sysfs
	seconds   string
}{
	{"node.conn[0].timeo.noop_out_interval", "recv_tmo", "1"},
	{"node.conn[0].timeo.noop_out_timeout", "ping_tmo", "3"},
}

// parseRecord returns the settings in iscsiadm's listing of a node record.
func parseRecord(text string) map[string]string {
	settings := map[string]string{}
	for line := range strings.Lines(text) {
		name, value, found := strings.Cut(line, " = ")
		if found {
			settings[name] = strings.TrimSpace(value)
		}
	}
	return settings
}

// readRecord returns the node record of a portal, which is empty if there is none. It asks
// iscsiadm, because the directory of the records differs between distributions.
func (h *Host) readRecord(ctx context.Context, target, portal string) map[string]string {
	text, _ := h.output(ctx, "iscsiadm", "-m", "node", "-T", target, "-p", portal) // "" after an error
	return parseRecord(text)
}

// chooseTimer returns the first value that an administrator has chosen, or else ours.
func chooseTimer(ours string, found ...string) string {
	for _, value := range found {
		if value != "" && value != defaultTimer && value != ours {
			return value
		}
	}
	return ours
}

func ifaceOf(transport string) string {
	if transport == ISER {
		return "iser"
	}
	return "default"
}

// onRecord runs iscsiadm on a node record.
func (h *Host) onRecord(ctx context.Context, target, portal, transport string, args ...string) error {
	return h.run(ctx, "iscsiadm", append([]string{"-m", "node", "-T", target, "-p", portal, "-I", ifaceOf(transport)}, args...)...)
}

// writeRecord replaces a portal's node record, also one for the other transport: open-iscsi keeps
// one file for both. It keeps an administrator's timers from the former record or from iscsid.conf.
func (h *Host) writeRecord(ctx context.Context, a api.Attachment, portal, transport string, former map[string]string) error {
	err := h.onRecord(ctx, a.Target, portal, transport, "-o", "new")
	if err != nil {
		return err
	}
	configured, err := h.output(ctx, "iscsiadm", "-m", "node", "-T", a.Target, "-p", portal, "-I", ifaceOf(transport))
	if err != nil {
		return err
	}
	update := []string{"-o", "update"}
	set := func(name, value string) {
		if value != "" {
			update = append(update, "-n", name, "-v", value)
		}
	}
	set("node.startup", "manual")
	set("node.session.scan", "manual") // or a reconnect would bring removed devices back
	set("node.session.initial_login_retry_max", "1")
	for _, t := range timers {
		set(t.setting, chooseTimer(t.seconds, former[t.setting], parseRecord(configured)[t.setting]))
	}
	if c := a.CHAP; c != nil {
		set("node.session.auth.authmethod", "CHAP")
		set("node.session.auth.username", c.User)
		set("node.session.auth.password", c.Secret)
		set("node.session.auth.username_in", c.MutualUser)
		set("node.session.auth.password_in", c.MutualSecret)
	}
	return h.onRecord(ctx, a.Target, portal, transport, update...)
}

// hasDefaultTimers reports whether a new session would get shorter timers than this one.
func (h *Host) hasDefaultTimers(ctx context.Context, target string, s session) bool {
	for _, t := range timers {
		if read(s.connection()+"/"+t.attribute) != defaultTimer || t.seconds == defaultTimer {
			continue
		}
		// open-iscsi also uses its default if only one of the timers is 0.
		if h.readRecord(ctx, target, s.portal())[t.setting] != "0" {
			return true
		}
	}
	return false
}
