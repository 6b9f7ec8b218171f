package main

import (
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"
)

// ID names a measurement.
type ID struct {
	Load   string `json:"load"`
	Depth  int    `json:"depth"` // operations in flight
	Class  string `json:"class"`
	Target string `json:"target"`
}

func (id ID) String() string {
	return fmt.Sprintf("%s depth=%d %s %s", id.Load, id.Depth, id.Class, id.Target)
}

// Sample is one measurement. MB and GB are 10^6 and 10^9 bytes.
type Sample struct {
	Operations  uint64  `json:"operations"`
	PerSecond   float64 `json:"per_second"`
	MBPerSecond float64 `json:"mb_per_second"`
	P50         float64 `json:"p50_us"` // 0: not measured
	P99         float64 `json:"p99_us"`
	Max         float64 `json:"max_us,omitempty"`
	// CPU of the target's processes until the writes are uploaded and collected, and of the load generator.
	CPUPerOp       float64 `json:"cpu_us_per_operation"`
	ClientCPUPerOp float64 `json:"client_cpu_us_per_operation,omitempty"`
	SwitchesPerOp  float64 `json:"thread_switches_per_operation,omitempty"`
	// Bytes for each byte that the host moved.
	DiskWritten float64 `json:"disk_written_per_byte"`
	DiskRead    float64 `json:"disk_read_per_byte"`
	Downloaded  float64 `json:"downloaded_per_byte"`
	// CacheFill is the share of the read cache that held data before the workload, on the emptiest node.
	CacheFill float64 `json:"cache_fill,omitempty"`
	// After a fault, Max is the pause of the failed node's volume, and OthersMax that of the others.
	OthersMax    float64 `json:"others_max_us,omitempty"`
	LeaseSeconds float64 `json:"lease_seconds,omitempty"`

	// Seconds is the length of the period that gives the rate, and Stolen the hypervisor's share of its CPU time.
	Seconds float64 `json:"seconds,omitempty"`
	Stolen  float64 `json:"stolen_share,omitempty"`
	// Repeats counts the other attempts at this sample. Disturbed means that all had too much stolen time.
	Repeats   int  `json:"repeats,omitempty"`
	Disturbed bool `json:"disturbed,omitempty"`
	Unsteady  bool `json:"unsteady,omitempty"` // the workload reached its time limit

	// Unused, but part of the released API.
	HitRatio, CPUPerGB, CPUPerOpSettled, CallsPerOp, DiskBytesPerOp, AllocsPerOp, ClientAllocsPerOp float64       `json:"-"`
	Mirror                                                                                          *MirrorSample `json:"-"`
}

// Figures of a sample.
func perSecond(m Sample) float64      { return m.PerSecond }
func mbPerSecond(m Sample) float64    { return m.MBPerSecond }
func p50(m Sample) float64            { return m.P50 }
func switchesPerOp(m Sample) float64  { return m.SwitchesPerOp }
func p99(m Sample) float64            { return m.P99 }
func cpuPerOp(m Sample) float64       { return m.CPUPerOp }
func clientCPUPerOp(m Sample) float64 { return m.ClientCPUPerOp }
func diskMoved(m Sample) float64      { return m.DiskWritten + m.DiskRead }

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

// Series is all measurements of one ID, one for each round.
type Series struct {
	ID
	Samples []Sample `json:"samples"`
	Median  Sample   `json:"median"` // of each field by itself
	// Slowest and Fastest are the extremes of PerSecond.
	Slowest float64 `json:"slowest_per_second"`
	Fastest float64 `json:"fastest_per_second"`

	// Unused, but part of the released API.
	Serial map[string][]float64 `json:"serial_cpu_us_per_operation,omitempty"`
}

// Report is the result of a run.
type Report struct {
	Machine      Machine      `json:"machine"`
	Options      Options      `json:"options"`
	Notes        []string     `json:"notes"`
	Measurements []*Series    `json:"measurements"`
	Fleet        []*Timing    `json:"fleet"`
	Aged         []AgedVolume `json:"aged,omitempty"`

	// Unused, but part of the released API.
	Comparisons []*Comparison `json:"-"`
	Transports  []*Carried    `json:"-"`
	Replicas    []*Replicated `json:"-"`
	Restart     []float64     `json:"-"`
}

// series returns the samples of a workload on a target. There may be none.
func (r *Report) series(w workload, target string) *Series {
	id := ID{Load: w.name, Depth: w.depth, Class: "steady", Target: target}
	if w.mode == onAdapter {
		id.Class = "adapter"
	}
	for _, s := range r.Measurements {
		if s.ID == id {
			return s
		}
	}
	return &Series{ID: id}
}

func (r *Report) forget(w workload, target string) {
	old := r.series(w, target)
	r.Measurements = slices.DeleteFunc(r.Measurements, func(s *Series) bool { return s == old })
	if w.mode == besideBulk {
		r.forget(bulkNeighbour, target)
	}
}

func (r *Report) add(w workload, target string, m Sample) {
	s := r.series(w, target)
	if s.Samples == nil {
		r.Measurements, s.Slowest = append(r.Measurements, s), m.PerSecond
	}
	s.Samples = append(s.Samples, m)
	s.Median, s.Slowest, s.Fastest = s.median(), min(s.Slowest, m.PerSecond), max(s.Fastest, m.PerSecond)
}

// median returns the middle value; of an even number, the mean of the middle two.
func median(v []float64) float64 {
	if len(v) == 0 {
		return 0
	}
	v = slices.Clone(v)
	slices.Sort(v)
	return (v[len(v)/2] + v[(len(v)-1)/2]) / 2
}

// values returns a figure of each round.
func (s *Series) values(field func(Sample) float64) (v []float64) {
	for _, m := range s.Samples {
		v = append(v, field(m))
	}
	return v
}

// median returns the median of each field.
func (s *Series) median() Sample {
	of := func(field func(Sample) float64) float64 { return median(s.values(field)) }
	return Sample{
		Operations:     uint64(of(func(s Sample) float64 { return float64(s.Operations) })),
		PerSecond:      of(perSecond),
		MBPerSecond:    of(mbPerSecond),
		P50:            of(p50),
		P99:            of(p99),
		Max:            of(func(s Sample) float64 { return s.Max }),
		CPUPerOp:       of(cpuPerOp),
		ClientCPUPerOp: of(clientCPUPerOp),
		SwitchesPerOp:  of(switchesPerOp),
		DiskWritten:    of(func(s Sample) float64 { return s.DiskWritten }),
		DiskRead:       of(func(s Sample) float64 { return s.DiskRead }),
		Downloaded:     of(func(s Sample) float64 { return s.Downloaded }),
		CacheFill:      of(func(s Sample) float64 { return s.CacheFill }),
		OthersMax:      of(func(s Sample) float64 { return s.OthersMax }),
		LeaseSeconds:   of(func(s Sample) float64 { return s.LeaseSeconds }),
		Seconds:        of(func(s Sample) float64 { return s.Seconds }),
		Stolen:         of(func(s Sample) float64 { return s.Stolen }),
	}
}

// roundRatios divides a figure of a by that of b, in each round that measured both.
func roundRatios(a, b *Series, field func(Sample) float64) (v []float64) {
	for i := range min(len(a.Samples), len(b.Samples)) {
		if x, y := field(a.Samples[i]), field(b.Samples[i]); x > 0 && y > 0 {
			v = append(v, x/y)
		}
	}
	return v
}

// json writes the report for programs.
func (r *Report) json(w io.Writer) error {
	e := json.NewEncoder(w)
	e.SetIndent("", "  ")
	return e.Encode(r)
}

// text writes the report for people.
func (r *Report) text(w io.Writer) error {
	for _, s := range append(r.sections(), r.verdicts()...) {
		for _, t := range s.tables {
			columns := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
			for _, row := range t {
				fmt.Fprintln(columns, strings.Join(row, "\t"))
			}
			if err := columns.Flush(); err != nil {
				return err
			}
			fmt.Fprintln(w)
		}
		for _, line := range s.about {
			fmt.Fprintln(w, line)
		}
		if _, err := fmt.Fprintln(w); err != nil {
			return err
		}
	}
	return nil
}

// markdown returns the section for docs/reference/performance.md, marks included.
func (s section) markdown() string {
	var b strings.Builder
	fmt.Fprintf(&b, "%s\n", s.begin)
	for _, t := range s.tables {
		for i, row := range t {
			fmt.Fprintf(&b, "| %s |\n", strings.Join(row, " | "))
			if i == 0 {
				fmt.Fprintf(&b, "|%s\n", strings.Repeat("---|", len(row)))
			}
		}
		b.WriteString("\n")
	}
	for _, line := range s.about {
		fmt.Fprintln(&b, line)
	}
	fmt.Fprintf(&b, "%s\n", s.end)
	return b.String()
}

// markdown returns all tables, with the comparisons and remarks that are not published.
func (r *Report) markdown() string {
	var b strings.Builder
	for _, s := range r.sections() {
		b.WriteString(s.markdown())
	}
	return b.String()
}

func (s section) replaceIn(text string) (string, error) {
	before, rest, found := strings.Cut(text, s.begin)
	_, after, closed := strings.Cut(rest, s.end)
	if !found || !closed {
		return "", fmt.Errorf("no %s and %s", s.begin, s.end)
	}
	return before + strings.TrimSuffix(s.markdown(), "\n") + after, nil
}
