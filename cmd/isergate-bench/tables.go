package main

import (
	"fmt"
	"slices"
	"strings"
	"time"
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

// sections returns the tables that have figures. The last section carries the run's notes.
func (r *Report) sections() []section { return r.sectionsOf(r.Machine.provenance()) }

// sectionsOf is sections with the given provenance, which may be empty, below each table.
func (r *Report) sectionsOf(provenance string) (out []section) {
	o := r.Options
	add := func(mark string, each time.Duration, tables ...table) {
		if tables = slices.DeleteFunc(tables, func(t table) bool { return len(t) == 1 }); len(tables) == 0 {
			return
		}
		about := provenance
		if mark != "bench fleet" && mark != "bench aged" { // they run once
			about += fmt.Sprintf("; %d rounds", o.Rounds)
		}
		if each > 0 {
			about += fmt.Sprintf(", %v per workload", each)
		} else if o.Lease > 0 && mark == "bench fleet" {
			about += fmt.Sprintf(", a lease of %v", o.Lease)
		}
		s := marked(mark, tables)
		if about = strings.TrimLeft(about, ";, "); about != "" {
			s.about = []string{about + "."}
		}
		out = append(out, s)
	}
	add("bench tier", o.TierTime, r.tierTable(), r.secondTable())
	add("bench busy", o.TierTime, r.busyTable())
	add("bench writes", o.TierTime, r.writesTable())
	add("bench cold", 0, r.coldTable())
	add("bench restart", 0, r.restartTable())
	add("bench", o.Time, r.tgtTable(), r.baselineTable())
	add("bench transports", o.Time, r.transportTable())
	add("bench replicas", o.Time, r.replicaTable())
	add("bench mirror", o.TierTime, r.mirrorTable())
	add("bench aged", 0, r.agedTable())
	add("bench fleet", 0, r.fleetTable())
	if len(out) == 0 {
		out = []section{{begin: "<!-- bench begin -->", end: "<!-- bench end -->"}}
	}
	last := &out[len(out)-1]
	if o.Profile != "" {
		last.about = append(last.about, "The first round was profiled.")
	}
	last.about = append(last.about, r.Notes...)
	return out
}

func (r *Report) tierTable() table {
	t := table{{"Workload", "Depth", ours, "p99", peerTgt, "Ratio", peerS3backer, "Ratio"}}
	for _, l := range append(cachedLoads, skewedLoad) {
		if s := r.find(l.tierID(ours)); s != nil {
			tgt, s3backer := r.beside(s, peerTgt), r.beside(s, peerS3backer)
			t = append(t, s.row(micro(s.Median.P99), tgt.rate(), s.spread(tgt), s3backer.rate(), number(ratios(s, s3backer, perSecond))))
		}
	}
	return t
}

func (r *Report) secondTable() table {
	t := table{{"Workload", "Depth", ours, peerSecond, "Ratio"}}
	for _, l := range cachedLoads {
		if s, second := r.find(l.tierID(ours)), r.find(l.tierID(peerSecond)); s != nil && second != nil {
			t = append(t, s.row(second.rate(), s.spread(second)))
		}
	}
	return t
}

func (r *Report) coldTable() table {
	t := table{{"Workload", "Depth", ours, "p99", fmt.Sprint(coldDepth, " parallel GETs"), "Ratio"}}
	if s := r.find(coldLoad.tierID(ours)); s != nil {
		gets := r.beside(s, rawGet)
		t = append(t, s.row(micro(s.Median.P99), gets.rate(), s.spread(gets)))
	}
	return t
}

func (r *Report) tgtTable() table {
	t := table{{"Workload", "Depth", ours, peerTgt, "Ratio", "CPU ratio"}}
	for _, c := range r.Comparisons {
		if c.Peer == peerTgt {
			s := r.find(ID{c.Load, c.Depth, c.Class, ours})
			tgt := r.beside(s, peerTgt)
			t = append(t, s.row(tgt.rate(), s.spread(tgt), number(c.CPU)))
		}
	}
	return t
}

func (r *Report) baselineTable() table {
	t := table{{"Workload", "Depth", ours, "Baseline", "Ratio"}}
	for _, c := range r.Comparisons {
		if c.Peer != peerTgt {
			s := r.find(ID{c.Load, c.Depth, c.Class, ours})
			baseline := r.beside(s, c.Peer)
			t = append(t, s.row(c.Peer+": "+baseline.rate(), s.spread(baseline)))
		}
	}
	return t
}

func (r *Report) transportTable() table {
	t := table{{"Workload", "Depth", overISER, overTCP, "Ratio", "CPU ratio", "Bare TCP"}}
	for _, c := range r.Transports {
		s := r.find(ID{c.Load, c.Depth, c.Class, overISER})
		stream := Series{ID: s.ID, Median: c.Stream}
		t = append(t, s.row(r.beside(s, overTCP).rate(), number(c.Rate), number(c.CPU), stream.rate()))
	}
	return t
}

func (r *Report) replicaTable() table {
	t := table{{"Workload", "Depth", "Three nodes", "Added latency", "Bare replicas"}}
	for _, c := range r.Replicas {
		s := r.find(ID{c.Load, c.Depth, classReplicated, threeNodes})
		t = append(t, s.row(micro(c.Added), micro(c.Bare)))
	}
	return t
}

// beside returns the series of s's load on another target, which is empty if it was not measured.
func (r *Report) beside(s *Series, target string) *Series {
	if other := r.find(ID{s.Load, s.Depth, s.Class, target}); other != nil {
		return other
	}
	return &Series{}
}

func perSecond(s *Sample) float64 { return s.PerSecond }

// speed returns the field that tables show for this series, and its unit.
func (s *Series) speed() (field func(*Sample) float64, unit string) {
	if strings.HasPrefix(s.Load, "4 KiB") {
		return perSecond, "IOPS"
	}
	return func(s *Sample) float64 { return s.MBPerSecond }, "MB/s"
}

// rate formats the median speed, without its unit.
func (s *Series) rate() string {
	field, _ := s.speed()
	return number(field(&s.Median))
}

// row returns the series' workload, depth and speed, followed by more.
func (s *Series) row(more ...string) []string {
	name := map[string]string{classCold: "Cold ", classDestage: "Upload of "}[s.Class] + s.Load
	_, unit := s.speed()
	return append([]string{name, fmt.Sprint(s.Depth), s.rate() + " " + unit}, more...)
}

// spread formats the median and range of the ratios of s to other.
func (s *Series) spread(other *Series) string {
	field, _ := s.speed()
	v := roundRatios(s, other, field)
	if len(v) < 2 {
		return number(median(v))
	}
	return fmt.Sprintf("%s (%s–%s)", number(median(v)), number(slices.Min(v)), number(slices.Max(v)))
}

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
