package paths

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

const (
	// PathGrace is how long a host may take to log in to a further server, or to one that has
	// restarted. Hosts retry about every 10 s.
	PathGrace = time.Minute
	// ConnectGrace is how long a host with disks may be without any session, as while it reboots.
	ConnectGrace = 3 * time.Minute
)

// Gap is a host that has lacked sessions with a target for longer than their grace period.
type Gap struct {
	Host     string
	Sessions int // servers at which it is logged in
	// Scripted means that the host has a name and attachments, so "host connect" can set it up.
	Scripted bool
	// Inferred is iser if the host uses that although no transport is stated.
	Inferred string
	missing  []*server
}

// Missing returns the IDs of the servers that lack a session.
func (g Gap) Missing() []string { return ids(g.missing) }

func (g Gap) lacks() string {
	if g.missing == nil {
		return "any node"
	}
	return nodeNames(g.missing)
}

// String describes the gap in a line.
func (g Gap) String() string { return quote(g.Host) + " has no session with " + g.lacks() }

func (s *server) servedFor(d time.Duration) bool {
	return s.logins != nil && s.logins.ServingSeconds >= d.Seconds()
}

// leftWithin reports whether the host has logged out of a server, or was given the target, within d.
func (l *link) leftWithin(s *server, d time.Duration) bool {
	return l.at[s].Absent && l.at[s].Seconds < d.Seconds()
}

// Gaps returns the missing sessions, sorted by host. Each server has its own grace period, so the
// restart of one does not hide a missing path to another. Only named hosts are expected to log in.
func (v *View) Gaps(now time.Time) (gaps []Gap) {
	for _, l := range v.links {
		g := Gap{Host: l.host, Sessions: len(l.sessions), Scripted: l.scripted(), Inferred: l.inferred()}
		if g.missing = v.missing(l); g.missing != nil || v.disconnected(l, now) {
			gaps = append(gaps, g)
		}
	}
	return gaps
}

// missing returns the servers that a connected host has had time to log in to.
func (v *View) missing(l *link) (missing []*server) {
	if !slices.ContainsFunc(l.sessions, func(s *server) bool { return l.at[s].Seconds >= PathGrace.Seconds() }) {
		return nil
	}
	for _, s := range v.servers {
		if s.State == api.NodeUp && s.servedFor(PathGrace) && !slices.Contains(l.sessions, s) && !l.leftWithin(s, PathGrace) {
			missing = append(missing, s)
		}
	}
	return missing
}

// disconnected reports whether a host that should be logged in is at no server, and the failure or
// restart of a server no longer explains that.
func (v *View) disconnected(l *link, now time.Time) bool {
	if !l.named || !l.expected || len(l.sessions) > 0 || l.lost {
		return false
	}
	waited := false
	for _, s := range v.servers {
		longDown := !s.Alive && s.DownSince != nil && now.Sub(*s.DownSince) >= ConnectGrace
		if longDown || s.State == api.NodeJoining {
			continue
		}
		if !s.servedFor(PathGrace) || l.leftWithin(s, ConnectGrace) {
			return false
		}
		waited = waited || s.servedFor(ConnectGrace)
	}
	return waited
}

// Awaited names the hosts that should be about to return to a server that has just started: those
// that are logged in to all other running servers. After PathGrace, such a host is one of the Gaps.
func (v *View) Awaited() (phrases []string) {
	var groups []group
	for _, l := range v.links {
		lacking := slices.DeleteFunc(slices.Clone(v.servers), func(s *server) bool {
			works := slices.Contains(l.sessions, s) && !l.at[s].Unused
			return works || s.logins == nil || s.State != api.NodeUp
		})
		usesOthers := len(lacking) == 1 && slices.ContainsFunc(l.sessions, func(s *server) bool { return s != lacking[0] })
		if usesOthers && !lacking[0].servedFor(PathGrace) {
			groups = addTo(groups, nodeNames(lacking), l.host)
		}
	}
	for _, g := range groups {
		phrases = append(phrases, fmt.Sprintf("%s %s no working path through %s", HostNames(g.hosts), verb(g.hosts, "has", "have"), g.nodes))
	}
	return phrases
}

// Settled reports whether every server has served for so long that Gaps misses nothing.
func (v *View) Settled() bool {
	return !slices.ContainsFunc(v.servers, func(s *server) bool { return !s.servedFor(ConnectGrace) })
}

// Reaches reports whether a host is logged in to each of its targets at the given nodes, and at
// least at so many servers.
func (v *View) Reaches(host string, nodes []string, least int) bool {
	return !slices.ContainsFunc(v.links, func(l *link) bool {
		if l.host != host {
			return false
		}
		has := ids(l.sessions)
		return len(has) < least || slices.ContainsFunc(nodes, func(id string) bool { return !slices.Contains(has, id) })
	})
}

// Summarize returns a sentence of bounded length, without its full stop, for gaps that are sorted
// by host.
func Summarize(gaps []Gap) string {
	var groups []group
	for _, g := range gaps {
		groups = addTo(groups, "no session with "+g.lacks(), g.Host)
	}
	return sentence(groups, "has", "have", "more paths are missing")
}

// sentence joins the first groups, each as its hosts, a verb and its phrase. rest stands for the others.
func sentence(groups []group, singular, plural, rest string) string {
	const most = 3
	var parts []string
	for _, g := range groups[:min(len(groups), most)] {
		parts = append(parts, fmt.Sprintf("%s %s %s", HostNames(g.hosts), verb(g.hosts, singular, plural), g.nodes))
	}
	if len(groups) > most {
		parts = append(parts, rest)
	}
	text := strings.Join(parts, "; ")
	return strings.ToUpper(text[:1]) + text[1:]
}
