package hostcmd

import (
	"cmp"
	"fmt"
	"strings"

	"github.com/isergate/isergate/cmd/isergate/internal/view"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
)

// pathSummary is a host's entry in the column PATHS, such as "2 of 3 (not gw1)".
func pathSummary(paths []api.HostPath) string {
	if len(paths) == 0 {
		return "-"
	}
	var missing, down []string
	for _, p := range paths {
		switch p.State {
		case api.PathMissing:
			missing = append(missing, p.NodeName)
		case api.PathNodeDown:
			down = append(down, p.NodeName)
		}
	}
	up := len(paths) - len(missing) - len(down)
	var notes []string
	if up > 0 && missing != nil {
		notes = append(notes, "not "+strings.Join(missing, ", "))
	}
	if down != nil {
		notes = append(notes, strings.Join(down, ", ")+" down")
	}
	if notes == nil {
		return fmt.Sprintf("%d of %d", up, len(paths))
	}
	return fmt.Sprintf("%d of %d (%s)", up, len(paths), strings.Join(notes, "; "))
}

// transportSummary is a host's entry in the column TRANSPORT, such as "iser (tcp to gw1)". Without a
// stated transport, it begins with the one that the host uses.
func transportSummary(h api.Host) string {
	used := ""
	var wrong []string
	for _, p := range h.Paths {
		if p.WrongTransport {
			wrong = append(wrong, p.NodeName)
		}
		if used != config.TransportISER && p.Transport != "" {
			used = p.Transport
		}
		if used == api.BothTransports {
			used = config.TransportISER
		}
	}
	meant, other := cmp.Or(h.Transport, used), config.TransportTCP
	if wrong == nil {
		return view.Dash(meant)
	}
	if meant == config.TransportTCP {
		other = config.TransportISER
	}
	return fmt.Sprintf("%s (%s to %s)", meant, other, strings.Join(wrong, ", "))
}

// describePath returns a path's state, and its transport if that is wrong: "up, tcp (wrong transport)".
func describePath(p api.HostPath) string {
	switch {
	case !p.WrongTransport:
		return p.State
	case p.Transport == api.BothTransports:
		return p.State + ", iser and tcp (wrong transport)"
	}
	return p.State + ", " + p.Transport + " (wrong transport)"
}
