package paths

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
)

// statedTransports returns a function that gives the transport stated for a host at a target, or "".
func statedTransports(state *catalog.State) func(pair) string {
	ofNames, ofTargets := map[string]string{}, map[pair]string{}
	for _, h := range state.Hosts {
		ofNames[h.Initiator] = h.Transport
	}
	for i := range state.Targets {
		if t := &state.Targets[i]; t.Transport != "" {
			ofTargets[pair{t.Host, t.Name}] = t.Transport
		}
	}
	return func(p pair) string { return cmp.Or(ofNames[p.initiator], ofTargets[p]) }
}

// joinTransports returns the transport of two sets of sessions. That of an empty set is "".
func joinTransports(a, b string) string {
	if a == "" || b == "" || a == b {
		return cmp.Or(a, b)
	}
	return api.BothTransports
}

// findISERHosts marks all links of the hosts that have an iSER session.
func (v *View) findISERHosts() {
	oldest := map[string]float64{}
	for _, l := range v.links {
		for _, login := range l.at {
			if login.Transport == config.TransportISER || login.Transport == api.BothTransports {
				oldest[l.initiator] = max(oldest[l.initiator], login.TransportSeconds)
			}
		}
	}
	for _, l := range v.links {
		l.iserSeconds, l.usesISER = oldest[l.initiator]
	}
}

// inferred returns iser if the host uses that although no transport is stated, and otherwise "".
func (l *link) inferred() string {
	if l.stated == "" && l.usesISER {
		return config.TransportISER
	}
	return ""
}

// wanted returns the transport that the link is meant to use, or "" if any will do.
func (l *link) wanted() string { return cmp.Or(l.stated, l.inferred()) }

func (l *link) wrongAt(s *server) bool {
	used, wanted := l.at[s].Transport, l.wanted()
	return used != "" && wanted != "" && used != wanted
}

// Mismatch is a host whose sessions with a target use another transport than it is meant to. Such a
// path still works, and counts wherever paths are counted.
type Mismatch struct {
	Host string
	// Scripted and Inferred are as in Gap.
	Scripted bool
	Inferred string
	// Lasting means that the mismatch is older than PathGrace, so a move between transports no
	// longer explains it.
	Lasting bool
	wanted  string
	servers []*server
}

// Nodes returns the IDs of the servers that have the wrong sessions.
func (m Mismatch) Nodes() []string { return ids(m.servers) }

func (m Mismatch) phrase() string {
	used := config.TransportTCP
	if m.wanted == config.TransportTCP {
		used = config.TransportISER
	}
	return fmt.Sprintf("%s instead of %s with %s", api.TransportName(used), api.TransportName(m.wanted), nodeNames(m.servers))
}

// String describes the mismatch in a line.
func (m Mismatch) String() string { return quote(m.Host) + " uses " + m.phrase() }

// Mismatches returns the paths on the wrong transport, sorted by host.
func (v *View) Mismatches() (all []Mismatch) {
	grace := PathGrace.Seconds()
	for _, l := range v.links {
		wrong := slices.DeleteFunc(slices.Clone(l.sessions), func(s *server) bool { return !l.wrongAt(s) })
		if len(wrong) == 0 {
			continue
		}
		oldPath := slices.ContainsFunc(wrong, func(s *server) bool { return l.at[s].TransportSeconds >= grace })
		newToISER := l.inferred() != "" && l.iserSeconds < grace
		all = append(all, Mismatch{
			Host: l.host, Scripted: l.scripted(), Inferred: l.inferred(), Lasting: oldPath && !newToISER, wanted: l.wanted(), servers: wrong,
		})
	}
	return all
}

// SummarizeMismatches is Summarize for mismatches.
func SummarizeMismatches(all []Mismatch) string {
	var groups []group
	for _, m := range all {
		groups = addTo(groups, m.phrase(), m.Host)
	}
	return sentence(groups, "uses", "use", "more paths use the wrong transport")
}
