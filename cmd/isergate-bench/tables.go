package main

import (
	"cmp"
	"fmt"
	"iter"
	"maps"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/units"
)

// table is a heading row followed by the rows of figures. It has at most eight columns; the JSON
// report has the remaining figures.
type table [][]string

// section is a part of the report that goes between two marks in docs/reference/performance.md.
type section struct {
	begin, end string
	tables     []table
	about      []string
}

func marked(mark string, tables []table, about ...string) section {
	return section{"<!-- " + mark + " begin -->", "<!-- " + mark + " end -->", tables, about}
}

// sections returns the tables that have figures. The first carries the run's notes.
func (r *Report) sections() (out []section) {
	add := func(mark string, t table, about ...string) {
		if len(t) > 1 {
			out = append(out, marked("bench "+mark, []table{t}, about...))
		}
	}
	measured := "Measured " + r.Machine.provenance() + "."
	add("cluster", r.clusterTable(), measured, r.conditions(owner, releaseOwner, "Ceph", r.Machine.Ceph))
	add("cluster costs", r.clusterCostTable())
	add("pauses", r.pauseTable())
	add("steady", r.steadyTable(), measured, r.conditions(ours, release, "tgt", r.Machine.Tgt))
	add("variants", r.variantTable())
	add("costs", r.costTable())
	add("serial", r.serialTable())
	add("aged", r.agedTable(), measured)
	add("fleet", r.fleetTable(), measured)
	if len(out) > 0 {
		out[0].about = append(out[0].about, r.Notes...)
	}
	return out
}

// conditions states the sizes and programs behind a main table, and the fill that the nodes reported.
func (r *Report) conditions(current, released, peer, peerVersion string) string {
	o := r.Options
	text := fmt.Sprintf("Journal: %v. Data volume: %v. Each workload ran for %d × %v on each target.", units.Size(o.Journal), units.Size(o.Size), o.Rounds, o.Time)
	for _, program := range [][2]string{{"Client", r.Machine.Fio}, {peer, peerVersion}} {
		if program[1] != "" {
			text += fmt.Sprintf(" %s: %s.", program[0], program[1])
		}
	}
	for _, v := range [][2]string{{current, "The"}, {released, "The last release's"}} {
		var fills []float64
		for _, s := range r.measured(v[0]) {
			fills = append(fills, 100*s.Median.CacheFill)
		}
		if fills != nil {
			text += fmt.Sprintf("\n%s resident data was %.0f%% to %.0f%% of the cache before each row.", v[1], slices.Min(fills), slices.Max(fills))
		}
	}
	return text
}

// measured yields the I/O workloads for which a target has all rounds.
func (r *Report) measured(target string) iter.Seq2[workload, *Series] {
	return r.complete(target, false)
}

// pauses yields the faults for which a target has all rounds.
func (r *Report) pauses(target string) iter.Seq2[workload, *Series] { return r.complete(target, true) }

func (r *Report) complete(target string, pauses bool) iter.Seq2[workload, *Series] {
	return func(yield func(workload, *Series) bool) {
		for _, w := range workloads {
			if s := r.series(w, target); (w.mode == pause) == pauses && len(s.Samples) >= max(1, r.Options.Rounds) && !yield(w, s) {
				return
			}
		}
	}
}

func (w workload) inClusterTable() bool { return slices.Contains(w.targets, peerCeph) }

func (r *Report) clusterTable() table {
	t := table{{"Workload", "Depth", "iSER", "TCP", "Ceph RBD", "TCP vs. Ceph", "TCP vs. last release"}}
	for w, s := range r.measured(owner) {
		if ceph := r.series(w, peerCeph); w.inClusterTable() {
			t = append(t, []string{w.name, fmt.Sprint(w.depth), w.rate(r.series(w, ownerISER)), w.rate(s), w.rate(ceph),
				s.spread(ceph), s.spread(r.series(w, releaseOwner))})
		}
	}
	return t
}

func (r *Report) clusterCostTable() table {
	t := table{{"Workload", "Target", "p50", "p99", "CPU, µs", "Disk writes", "Disk reads", "Downloads"}}
	for _, w := range workloads {
		name := w.name
		for _, v := range [][2]string{{ownerISER, "iSER"}, {owner, "TCP"}, {releaseOwner, "Last release"}, {peerCeph, "Ceph RBD"}} {
			if m := r.series(w, v[0]).Median; m.Operations > 0 && w.inClusterTable() {
				t = append(t, []string{name, v[1], micro(m.P50), micro(m.P99), number(m.CPUPerOp), perByte(m.DiskWritten), perByte(m.DiskRead), perByte(m.Downloaded)})
				name = ""
			}
		}
	}
	return t
}

func (r *Report) steadyTable() table {
	t := table{{"Workload", "Depth", ours, "p99", "p99 of tgt", "vs. tgt", "p99 vs. tgt", "vs. last release"}}
	for w, s := range r.measured(ours) {
		tgt, tail := r.series(w, peerTgt), 0.0
		if tgt.Median.P99 > 0 {
			tail = s.Median.P99 / tgt.Median.P99
		}
		t = append(t, []string{w.name, fmt.Sprint(w.depth), w.rate(s), micro(s.Median.P99), micro(tgt.Median.P99), s.spread(tgt),
			number(tail), s.spread(r.series(w, release))})
	}
	return t
}

func (r *Report) variantTable() table {
	t := table{{"Variant", "Workload", "Rate", "Ratio", "CPU, µs", "Disk writes", "Disk reads", "Downloads"}}
	for _, v := range allTargets() {
		for w, s := range r.measured(v.name) {
			if m := s.Median; v.label != "" {
				t = append(t, []string{v.label, w.name, w.rate(s), s.spread(r.series(w, v.baseline)), number(m.CPUPerOp),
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

// serialTable lists the serial goroutines that use at least a tenth as much CPU as the busiest.
func (r *Report) serialTable() table {
	t := table{{"Workload", "CPU per operation, µs", "Ceiling, IOPS"}}
	for _, v := range []struct{ target, suffix string }{{ours, ""}, {overISER, ", iSER"}, {forwarded, ", forwarded"}} {
		for w, s := range r.measured(v.target) {
			used := func(function string) float64 { return median(s.Serial[function]) }
			busiest := slices.SortedFunc(maps.Keys(s.Serial), func(a, b string) int { return cmp.Or(cmp.Compare(used(b), used(a)), cmp.Compare(a, b)) })
			var list []string
			for _, function := range busiest {
				if used(function) >= used(busiest[0])/10 {
					list = append(list, fmt.Sprintf("`%s` %s", function, number(used(function))))
				}
			}
			if list != nil && w.key != "" && w.depth > 1 {
				t = append(t, []string{w.name + v.suffix, strings.Join(list, ", "), number(1e6 / used(busiest[0]))})
			}
		}
	}
	return t
}

// rate formats the median speed of a series of this workload.
func (w workload) rate(s *Series) string {
	if s.Samples == nil {
		return "-"
	}
	if w.block < 64<<10 {
		return number(s.Median.PerSecond) + " IOPS"
	}
	return number(s.Median.MBPerSecond) + " MB/s"
}

// ratio returns the median ratio of the rates, or 0 if there is none.
func (s *Series) ratio(other *Series) float64 { return median(roundRatios(s, other)) }

// spread formats the median and range of the ratios of s to other.
func (s *Series) spread(other *Series) string {
	v := roundRatios(s, other)
	if len(v) < 2 {
		return number(median(v))
	}
	return fmt.Sprintf("%s (%s–%s)", number(median(v)), number(slices.Min(v)), number(slices.Max(v)))
}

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
