package health

import (
	"fmt"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/paths"
)

// pathCodes are the problems of hosts. Each lists all hosts that have it.
var pathCodes = []api.ProblemCode{api.ProblemHostDisconnected, api.ProblemSinglePath, api.ProblemPathMissing, api.ProblemWrongTransport}

// OfHosts reports whether the problems of a code list hosts.
func OfHosts(code api.ProblemCode) bool {
	return slices.Contains(pathCodes, code) || code == api.ProblemHostCutOff || code == api.ProblemVolumeStalled
}

// pathHistory is what the ledger knows of the problems of hosts.
type pathHistory struct {
	dismissed map[api.ProblemCode][]string // sorted hosts
	// lacking has the hosts of path_missing, if that is open.
	lacking []string
	// more means that the record names only the first hosts, and that no host had a single path.
	more bool
	// mismatched has the hosts of wrong_transport, if that is open.
	mismatched []string
}

// lacked reports whether a host was last recorded under path_missing.
func (h *pathHistory) lacked(host string) bool {
	i, found := slices.BinarySearch(h.lacking, host)
	return found || h.more && i == len(h.lacking)
}

func (m *Monitor) pathHistory() pathHistory {
	h := pathHistory{dismissed: map[api.ProblemCode][]string{}}
	for _, code := range pathCodes {
		if hosts := decode[[]string](m.opt.Ledger.shared.Record(dismissedPrefix + string(code))); hosts != nil {
			h.dismissed[code] = *hosts
		}
	}
	if r := m.opened(string(api.ProblemPathMissing)); r != nil {
		h.lacking = r.Problem.Hosts
		h.more = len(h.lacking) == maxNamed && !m.IsOpen(string(api.ProblemSinglePath))
	}
	if r := m.opened(string(api.ProblemWrongTransport)); r != nil {
		h.mismatched = r.Problem.Hosts
	}
	return h
}

// withoutDismissed drops the findings of hosts that an operator has accepted, so that they do not hide
// a new host. If there is none, it keeps all.
func withoutDismissed[T any](all []T, dismissed []string, host func(T) string) []T {
	news := slices.DeleteFunc(slices.Clone(all), func(x T) bool {
		_, found := slices.BinarySearch(dismissed, host(x))
		return found
	})
	if len(news) == 0 {
		return all
	}
	return news
}

// connectCommand returns the command that sets up a named host, which needs no quoting. It states an
// inferred transport, so that the script cannot choose the other one.
func connectCommand(host, inferred string) string {
	flag := ""
	if inferred != "" {
		flag = " --transport " + inferred
	}
	return fmt.Sprintf("isergate host connect %s%s | ssh root@%[1]s sh", host, flag)
}

// paths finds the hosts that lack sessions, or have the wrong ones.
func (e *evaluation) paths() {
	if e.Paths == nil {
		return
	}
	gaps, settled := map[api.ProblemCode][]paths.Gap{}, e.Paths.Settled()
	for _, g := range e.Paths.Gaps(e.Overview.Time) {
		code := api.ProblemPathMissing
		// A host keeps its problem while the restart of a server takes another of its paths.
		transient := !settled && e.pathHistory.lacked(g.Host)
		if g.Sessions == 0 {
			code = api.ProblemHostDisconnected
		} else if g.Sessions == 1 && !transient {
			code = api.ProblemSinglePath
		}
		gaps[code] = append(gaps[code], g)
	}
	for code, all := range gaps {
		e.pathProblem(code, withoutDismissed(all, e.pathHistory.dismissed[code], func(g paths.Gap) string { return g.Host }))
	}
	e.transports()
}

func (e *evaluation) pathProblem(code api.ProblemCode, gaps []paths.Gap) {
	f, _ := e.problem(code, "")
	var lines []string
	for _, g := range gaps {
		f.Hosts, lines = append(f.Hosts, g.Host), append(lines, g.String())
		for _, id := range g.Missing() {
			f.on(id)
		}
	}
	f.Hosts, f.Detail = slices.Compact(f.Hosts), strings.Join(slices.Compact(lines), "; ")
	f.Summary = paths.Summarize(gaps)
	f.Next = "Check the network between them, and log each host in to every server, with multipath."
	switch code {
	case api.ProblemHostDisconnected:
		f.Summary += ", so the disks are not in use."
		f.Next = `If a host should be running, check its network and "isergate session refused", and connect it.`
	case api.ProblemSinglePath:
		f.Summary += ", which leaves one path."
	default:
		f.Summary += "."
	}
	f.Command = "isergate session list"
	if i := slices.IndexFunc(gaps, func(g paths.Gap) bool { return g.Scripted }); i >= 0 {
		f.Command = connectCommand(gaps[i].Host, gaps[i].Inferred)
	}
}

// transports finds the paths on the wrong transport. A host that has the problem gets no new grace
// period, so that it stays open when the host logs in again in the same way.
func (e *evaluation) transports() {
	const code = api.ProblemWrongTransport
	all := slices.DeleteFunc(e.Paths.Mismatches(), func(m paths.Mismatch) bool {
		return !m.Lasting && !slices.Contains(e.pathHistory.mismatched, m.Host)
	})
	if len(all) == 0 {
		return
	}
	all = withoutDismissed(all, e.pathHistory.dismissed[code], func(m paths.Mismatch) string { return m.Host })
	f, _ := e.problem(code, "")
	var lines []string
	for _, m := range all {
		f.Hosts, lines = append(f.Hosts, m.Host), append(lines, m.String())
		for _, id := range m.Nodes() {
			f.on(id)
		}
	}
	f.Hosts, f.Detail = slices.Compact(f.Hosts), strings.Join(slices.Compact(lines), "; ")
	f.Summary = paths.SummarizeMismatches(all) + "."
	f.Next = `Check the RDMA adapters of the host and the nodes, and connect the host again. If it should use the other transport, run "isergate host set".`
	f.Command = "isergate host list"
	if i := slices.IndexFunc(all, func(m paths.Mismatch) bool { return m.Scripted }); i >= 0 {
		f.Command = connectCommand(all[i].Host, all[i].Inferred)
	}
}

// pathsCannotTell reports whether a recorded problem of hosts may persist behind a server that is
// down or has just started.
func pathsCannotTell(in *Input, p *api.Problem, found []api.Problem) bool {
	if in.Paths == nil || !slices.Contains(pathCodes, p.Code) || in.Paths.Settled() {
		return false
	}
	nodes, least := p.Nodes, 1
	if p.Code == api.ProblemSinglePath {
		nodes, least = nil, 2
	}
	unexplained := func(host string) bool {
		listed := slices.ContainsFunc(found, func(other api.Problem) bool {
			unrelated := p.Code == api.ProblemWrongTransport || other.Code == api.ProblemWrongTransport || other.Code == api.ProblemVolumeStalled
			return !unrelated && slices.Contains(other.Hosts, host)
		})
		return !listed && !in.Paths.Reaches(host, nodes, least)
	}
	return len(p.Hosts) == 0 || slices.ContainsFunc(p.Hosts, unexplained) // an older release records no hosts
}
