package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/units"
)

// hostNames returns a phrase of bounded length, such as "hosts db1 and db2".
func hostNames(hosts []string) string {
	names := make([]string, len(hosts))
	for i, h := range hosts {
		names[i] = printable(h)
	}
	return units.Names("host", names)
}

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
		return dash(meant)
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

// survivalWithPaths returns what a volume survives, with the hosts for which that does not hold.
func survivalWithPaths(v *api.Volume, atRisk []api.HostAtRisk) string {
	var hosts []string
	for _, h := range atRisk {
		usesVolume := slices.ContainsFunc(v.Mappings, func(m api.Mapping) bool { return m.Target == h.Target })
		if usesVolume && len(h.Nodes) <= v.Survives.NodeFailures {
			hosts = append(hosts, h.Host)
		}
	}
	if hosts == nil {
		return v.Survives.Text
	}
	return v.Survives.Text + "; too few paths at " + hostNames(slices.Compact(hosts))
}

// qualifySurvival rewrites the survival of volumes for a table. JSON keeps the API's text, which is
// about the data alone.
func qualifySurvival(ctx context.Context, node *api.Client, volumes []api.Volume) []api.Volume {
	if !slices.ContainsFunc(volumes, func(v api.Volume) bool { return v.Survives.NodeFailures > 0 && len(v.Mappings) > 0 }) {
		return volumes
	}
	if s, err := node.Cluster(ctx); err == nil && s.Survives != nil { // a scoped token may not ask
		for i := range volumes {
			volumes[i].Survives.Text = survivalWithPaths(&volumes[i], s.Survives.HostsAtRisk)
		}
	}
	return volumes
}

// dependentHosts returns the hosts that stopping a node would cut off, or nil if that is unknown.
func dependentHosts(ctx context.Context, node *api.Client, name string) []string {
	s, _ := node.Cluster(ctx) // the caller only warns
	if at := nodeIndex(s, name); at >= 0 {
		return s.Nodes[at].CutsOff
	}
	return nil
}

// warnOfDependentHosts names the hosts that stopping a node would cut off.
func (c *cli) warnOfDependentHosts(ctx context.Context, node *api.Client, name string) {
	if hosts := dependentHosts(ctx, node, name); hosts != nil {
		c.warn("stopping node %s would cut off %s: %s", name, hostNames(hosts), connectAdvice)
	}
}

const connectAdvice = `to add paths, run "isergate host connect HOST | ssh HOST sh", or log the host in to another server`
