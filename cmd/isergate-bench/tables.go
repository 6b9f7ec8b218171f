package main

import (
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/units"
)

// table is a heading row followed by the rows of figures. A published one has at most eight
// columns; the JSON report has the remaining figures.
type table [][]string

// section is a part of the report that goes between two marks in docs/reference/performance.md.
type section struct {
	mark       string
	begin, end string
	tables     []table
	about      []string
}

func marked(mark string, tables []table, about ...string) section {
	return section{mark, "<!-- " + mark + " begin -->", "<!-- " + mark + " end -->", tables, about}
}

// sections returns what a run prints. The first section carries the remarks on the run.
func (r *Report) sections() []section {
	out := r.tableSections()
	if len(out) > 0 {
		out[0].about = slices.Concat(out[0].about, r.Notes, r.fills(), r.doubts())
	}
	return out
}

// tableSections returns the tables that have figures.
func (r *Report) tableSections() (out []section) {
	add := func(mark string, t table, about ...string) {
		if len(t) > 1 {
			out = append(out, marked("bench "+mark, []table{t}, about...))
		}
	}
	measured := "Measured " + r.Machine.provenance() + "."
	add("cluster", r.clusterTable(), measured, r.conditions("Ceph", r.Machine.Ceph))
	add("cluster costs", r.clusterCostTable())
	add("transports", r.transportTable())
	add("pauses", r.pauseTable())
	add("failover", r.failoverTable())
	add("steady", r.steadyTable(), measured, r.conditions("tgt", r.Machine.Tgt))
	add("variants", r.variantTable())
	add("costs", r.costTable())
	add("adapter", r.adapterCostTable(), measured, r.adapterConditions())
	add("adapter rates", r.adapterRateTable())
	add("aged", r.agedTable(), measured)
	add("fleet", r.fleetTable(), measured)
	return out
}

// lastRelease is in each heading and note that concerns the last release.
const lastRelease = "last release"

// publishedSections returns what goes into the manual. Variants, the last release and remarks on
// single samples are only printed.
func (r *Report) publishedSections() []section {
	current := *r
	current.Measurements = slices.DeleteFunc(slices.Clone(r.Measurements), func(s *Series) bool { return isReleased(s.Target) })
	out := slices.DeleteFunc(current.tableSections(), func(s section) bool { return s.mark == "bench variants" || s.mark == "bench aged" })
	for _, s := range out {
		s.tables[0] = s.tables[0].withoutColumns(lastRelease)
	}
	for _, note := range r.Notes {
		if len(out) > 0 && !strings.Contains(note, lastRelease) {
			out[0].about = append(out[0].about, note)
		}
	}
	return out
}

// isReleased reports whether a target runs the last release.
func isReleased(name string) bool {
	return slices.ContainsFunc(setups, func(c setup) bool {
		return c.released && slices.ContainsFunc(c.targets, func(t target) bool { return t.name == name })
	})
}

// withoutColumns leaves out the columns whose heading contains a text.
func (t table) withoutColumns(text string) table {
	out := make(table, len(t))
	for i, row := range t {
		for column, cell := range row {
			if !strings.Contains(t[0][column], text) {
				out[i] = append(out[i], cell)
			}
		}
	}
	return out
}

// conditions states the sizes and programs behind a main table.
func (r *Report) conditions(peer, peerVersion string) string {
	o := r.Options
	text := fmt.Sprintf("Journal: %v. Data volume: %v. Rounds: %d. Each steady rate covers at least %v.", units.Size(o.Journal), units.Size(o.Size), o.Rounds, o.Time)
	for _, program := range [][2]string{{"Client", r.Machine.Fio}, {peer, peerVersion}} {
		if program[1] != "" {
			text += fmt.Sprintf(" %s: %s.", program[0], program[1])
		}
	}
	return text
}

// fills says how full the nodes reported their read caches to be.
func (r *Report) fills() (lines []string) {
	for _, name := range []string{owner, releaseOwner, ours, release} {
		var fills []float64
		for _, s := range r.measured(name) {
			fills = append(fills, s.Median.CacheFill)
		}
		if fills != nil {
			lines = append(lines, fmt.Sprintf("The emptiest cache of `%s` was %s to %s full.", name, percent(slices.Min(fills)), percent(slices.Max(fills))))
		}
	}
	return lines
}

// measured yields the I/O workloads for which a target has all rounds.
func (r *Report) measured(target string) iter.Seq2[workload, *Series] {
	return r.complete(target, workload.timed)
}

// pauses yields the faults for which a target has all rounds.
func (r *Report) pauses(target string) iter.Seq2[workload, *Series] {
	return r.complete(target, func(w workload) bool { return w.mode == pause })
}

func (r *Report) complete(target string, wanted func(workload) bool) iter.Seq2[workload, *Series] {
	return func(yield func(workload, *Series) bool) {
		for _, w := range workloads {
			s := r.series(w, target)
			if wanted(w) && len(s.Samples) >= max(1, r.Options.Rounds) && !yield(w, s) {
				return
			}
		}
	}
}

// row is a workload on one of our targets, with the series that it is compared with.
type row struct {
	workload
	target              target
	ours, peer, release *Series
}

func (x row) title() string {
	if x.target.cache == "" {
		return x.name
	}
	return x.name + ", " + x.target.cache
}

func (r *Report) rows(targets ...string) (rows []row) {
	for _, name := range targets {
		t := targetOf(name)
		for w, s := range r.measured(name) {
			rows = append(rows, row{w, t, s, r.series(w, t.peer), r.series(w, t.release)})
		}
	}
	return rows
}

func (r *Report) clusterRows() []row { return r.rows(owner, roomy, tenth) }

func (r *Report) clusterTable() table {
	t := table{{"Workload", "Depth", ours, "Ceph RBD", "vs. Ceph", "vs. last release"}}
	for _, x := range r.clusterRows() {
		t = append(t, []string{x.title(), fmt.Sprint(x.depth), x.rates(x.ours), x.rates(x.peer),
			x.ours.against(x.peer, perSecond), x.ours.against(x.release, perSecond)})
	}
	return t
}

func (r *Report) clusterCostTable() table {
	t := table{{"Workload", "p99", "p99 vs. Ceph", "CPU, µs", "CPU vs. last release", "Disk traffic", "Of last release", "Of Ceph", "Downloads"}}
	traffic := func(s *Series) string {
		if s.Samples == nil {
			return "-"
		}
		return perByte(median(s.values(diskMoved)))
	}
	for _, x := range r.clusterRows() {
		m := x.ours.Median
		t = append(t, []string{x.title(), micro(m.P99), x.ours.against(x.peer, p99), number(m.CPUPerOp), x.ours.against(x.release, cpuPerOp),
			traffic(x.ours), traffic(x.release), traffic(x.peer), perByte(m.Downloaded)})
	}
	return t
}

// transportTable compares iSER with TCP, on three nodes and with the same client.
func (r *Report) transportTable() table {
	t := table{{"Workload", "iSER", "TCP", "Rate vs. TCP", "Nodes' CPU vs. TCP", "Client's CPU vs. TCP", "Nodes' CPU, µs", "Rate vs. last release"}}
	for _, x := range r.rows(ownerISER) {
		s, tcp := x.ours, r.series(x.workload, ownerOwnClient)
		t = append(t, []string{x.name, x.rates(s), x.rates(tcp), s.against(tcp, perSecond), s.against(tcp, cpuPerOp), s.against(tcp, clientCPUPerOp),
			number(s.Median.CPUPerOp), s.against(x.release, perSecond)})
	}
	return t
}

func (r *Report) steadyTable() table {
	t := table{{"Workload", "Depth", ours, "p99", "p99 of tgt", "vs. tgt", "p99 vs. tgt", "vs. last release"}}
	for _, x := range r.rows(ours) {
		s := x.ours
		t = append(t, []string{x.name, fmt.Sprint(x.depth), x.rates(s), micro(s.Median.P99), micro(x.peer.Median.P99), s.against(x.peer, perSecond),
			s.against(x.peer, p99), s.against(x.release, perSecond)})
	}
	return t
}

func (r *Report) variantTable() table {
	t := table{{"Variant", "Workload", "Rate", "Ratio", "CPU, µs", "Disk writes", "Disk reads", "Downloads"}}
	for _, v := range allTargets() {
		for w, s := range r.measured(v.name) {
			if m := s.Median; v.label != "" {
				t = append(t, []string{v.label, w.name, w.rates(s), s.against(r.series(w, v.baseline), perSecond), number(m.CPUPerOp),
					perByte(m.DiskWritten), perByte(m.DiskRead), perByte(m.Downloaded)})
			}
		}
	}
	return t
}

// costTable has the last release's figures in parentheses.
func (r *Report) costTable() table {
	t := table{{"Workload", "CPU, µs", "CPU of tgt", "Disk writes", "Disk reads", "Downloads"}}
	for w, s := range r.measured(ours) {
		m, old := s.Median, r.series(w, release).Median
		both := func(format func(float64) string, now, before float64) string {
			if old.Operations == 0 {
				return format(now)
			}
			return format(now) + " (" + format(before) + ")"
		}
		if w.mode != besideBulk {
			t = append(t, []string{w.name, both(number, m.CPUPerOp, old.CPUPerOp), number(r.series(w, peerTgt).Median.CPUPerOp),
				both(perByte, m.DiskWritten, old.DiskWritten), both(perByte, m.DiskRead, old.DiskRead), both(perByte, m.Downloaded, old.Downloaded)})
		}
	}
	return t
}

// unit returns the figure in which the workload's rate is given, and its name.
func (w workload) unit() (func(Sample) float64, string) {
	if w.large() {
		return mbPerSecond, " MB/s"
	}
	return perSecond, " IOPS"
}

// rate formats the median rate of a series of this workload.
func (w workload) rate(s *Series) string {
	if s.Samples == nil {
		return "-"
	}
	field, unit := w.unit()
	return number(field(s.Median)) + unit
}

// rates formats the median rate and the range.
func (w workload) rates(s *Series) string {
	field, _ := w.unit()
	return w.rate(s) + extremes(s.values(field))
}

// against formats the median and range of a figure's ratio to that of other.
func (s *Series) against(other *Series, field func(Sample) float64) string {
	v := roundRatios(s, other, field)
	return number(median(v)) + extremes(v)
}

// extremes formats the range of two or more values.
func extremes(v []float64) string {
	if len(v) < 2 {
		return ""
	}
	return fmt.Sprintf(" (%s–%s)", number(slices.Min(v)), number(slices.Max(v)))
}

func percent(share float64) string { return fmt.Sprintf("%.0f%%", 100*share) }

func perByte(v float64) string { return fmt.Sprintf("%.2f", v) }

// number formats v with about three digits.
func number(v float64) string {
	switch {
	case v == 0:
		return "-"
	case v < 10:
		return fmt.Sprintf("%.2f", v)
	case v < 100:
		return fmt.Sprintf("%.1f", v)
	}
	digits := fmt.Sprintf("%.0f", v)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

func micro(us float64) string {
	if us >= 1000 {
		return number(us/1000) + " ms"
	}
	if us == 0 {
		return "-"
	}
	return number(us) + " µs"
}
