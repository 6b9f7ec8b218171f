package main

import (
	"cmp"
	"encoding/json"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/isergate/isergate/iser/initiator/bench"
)

// Names of targets.
const (
	ours    = "isergate"
	peerTgt = "tgt"
	rawPut  = "SDK PUT"
	rawGet  = "SDK ranged GET"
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
	HitRatio    float64 `json:"hit_ratio,omitempty"` // of isergate's read cache
	// CPU of the target's process while the load was on.
	CPUPerOp float64 `json:"cpu_us_per_operation"`
	CPUPerGB float64 `json:"cpu_s_per_gb"`
	// CPUPerOpSettled is what a write has cost in the end: until it is destaged to the bucket (isergate), or flushed (tgt). 0 for reads.
	CPUPerOpSettled float64 `json:"cpu_us_per_operation_settled,omitempty"`
	// Read and write calls, goroutine switches and bytes written to disk, over the same time; measured in the writes part only.
	CallsPerOp     float64 `json:"calls_per_operation,omitempty"`
	SwitchesPerOp  float64 `json:"switches_per_operation,omitempty"`
	DiskBytesPerOp float64 `json:"disk_bytes_per_operation,omitempty"`
	// ClientCPUPerOp is the CPU of the load generator.
	ClientCPUPerOp float64 `json:"client_cpu_us_per_operation,omitempty"`
	// Allocations on the heap of the target's process, and of the load generator; measured with the transports only.
	AllocsPerOp       float64 `json:"allocations_per_operation,omitempty"`
	ClientAllocsPerOp float64 `json:"client_allocations_per_operation,omitempty"`

	Mirror *MirrorSample `json:"mirror,omitempty"` // not in medians
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

func rawSample(r rawResult) Sample {
	s := Sample{Operations: r.Operations, P50: micros(r.P50), P99: micros(r.P99)}
	if seconds := r.Elapsed.Seconds(); seconds > 0 {
		s.PerSecond, s.MBPerSecond = float64(r.Operations)/seconds, float64(r.Bytes)/seconds/1e6
	}
	if r.Operations > 0 && r.Bytes > 0 {
		s.CPUPerOp, s.CPUPerGB = micros(r.CPU)/float64(r.Operations), r.CPU.Seconds()/float64(r.Bytes)*1e9
	}
	return s
}

func benchSample(r *bench.Result, cpu time.Duration) Sample {
	s := rawSample(rawResult{Operations: r.Operations, Bytes: r.Bytes, Elapsed: r.Elapsed, CPU: cpu, P50: r.Latency.P50, P99: r.Latency.P99})
	s.Max = micros(r.Latency.Max)
	if r.Operations > 0 {
		s.ClientCPUPerOp = micros(r.CPU) / float64(r.Operations)
	}
	return s
}

// Series is all measurements of one ID, one for each round.
type Series struct {
	ID
	Samples []Sample `json:"samples"`
	Median  Sample   `json:"median"` // of each field by itself
	// Slowest and Fastest are the extremes of PerSecond.
	Slowest float64 `json:"slowest_per_second"`
	Fastest float64 `json:"fastest_per_second"`
}

// Comparison sets isergate against something else under the same load.
type Comparison struct {
	Load  string `json:"load"`
	Depth int    `json:"depth"`
	Class string `json:"class"`
	Peer  string `json:"peer"`
	// The ratios are isergate divided by peer, each the median of the ratios within one round: above 1 is good for Rate and bad for
	// the others. 0: not measured.
	Rate     float64 `json:"rate_ratio"`
	P50      float64 `json:"p50_ratio"`
	P99      float64 `json:"p99_ratio"`
	CPU      float64 `json:"cpu_ratio"`
	Isergate Sample  `json:"isergate"` // medians
	Other    Sample  `json:"other"`
}

// Report is the result of a run.
type Report struct {
	Machine      Machine       `json:"machine"`
	Options      Options       `json:"options"`
	Notes        []string      `json:"notes"`
	Measurements []*Series     `json:"measurements"`
	Comparisons  []*Comparison `json:"comparisons"`
	Transports   []*Carried    `json:"transports"`
	Replicas     []*Replicated `json:"replicas"`
	Restart      []float64     `json:"restart_seconds,omitempty"`
	Fleet        []*Timing     `json:"fleet"`
	Aged         []AgedVolume  `json:"aged,omitempty"`
}

func (r *Report) find(id ID) *Series {
	for _, s := range r.Measurements {
		if s.ID == id {
			return s
		}
	}
	return nil
}

func (r *Report) add(id ID, s Sample) {
	series := r.find(id)
	if series == nil {
		series = &Series{ID: id}
		r.Measurements = append(r.Measurements, series)
	}
	series.Samples = append(series.Samples, s)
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

// median returns the median of each field of the last n samples.
func (s *Series) median(n int) Sample {
	last := s.Samples[len(s.Samples)-n:]
	of := func(field func(*Sample) float64) float64 {
		v := make([]float64, len(last))
		for i := range last {
			v[i] = field(&last[i])
		}
		return median(v)
	}
	return Sample{
		Operations:      uint64(of(func(s *Sample) float64 { return float64(s.Operations) })),
		PerSecond:       of(func(s *Sample) float64 { return s.PerSecond }),
		MBPerSecond:     of(func(s *Sample) float64 { return s.MBPerSecond }),
		P50:             of(func(s *Sample) float64 { return s.P50 }),
		P99:             of(func(s *Sample) float64 { return s.P99 }),
		Max:             of(func(s *Sample) float64 { return s.Max }),
		HitRatio:        of(func(s *Sample) float64 { return s.HitRatio }),
		CPUPerOp:        of(func(s *Sample) float64 { return s.CPUPerOp }),
		CPUPerGB:        of(func(s *Sample) float64 { return s.CPUPerGB }),
		CPUPerOpSettled: of(func(s *Sample) float64 { return s.CPUPerOpSettled }),
		CallsPerOp:      of(func(s *Sample) float64 { return s.CallsPerOp }),
		SwitchesPerOp:   of(func(s *Sample) float64 { return s.SwitchesPerOp }),
		DiskBytesPerOp:  of(func(s *Sample) float64 { return s.DiskBytesPerOp }),
		ClientCPUPerOp:  of(func(s *Sample) float64 { return s.ClientCPUPerOp }),

		AllocsPerOp:       of(func(s *Sample) float64 { return s.AllocsPerOp }),
		ClientAllocsPerOp: of(func(s *Sample) float64 { return s.ClientAllocsPerOp }),
	}
}

// complete computes medians and ratios.
func (r *Report) complete() {
	for _, s := range r.Measurements {
		s.Median = s.median(len(s.Samples))
		s.Slowest, s.Fastest = s.Samples[0].PerSecond, s.Samples[0].PerSecond
		for _, x := range s.Samples {
			s.Slowest, s.Fastest = min(s.Slowest, x.PerSecond), max(s.Fastest, x.PerSecond)
		}
	}
	r.Transports, r.Replicas = r.carried(), r.replicated()
	r.Comparisons = nil
	for _, other := range r.Measurements {
		if other.Target == ours || other.Class == classTier || other.Class == classWrites {
			continue
		}
		if s := r.find(ID{other.Load, other.Depth, other.Class, ours}); s != nil {
			r.Comparisons = append(r.Comparisons, compare(s, other))
		}
	}
	var order []string
	for _, l := range targetLoads {
		order = append(order, l.name)
	}
	slices.SortStableFunc(r.Comparisons, func(a, b *Comparison) int {
		return cmp.Or(cmp.Compare(slices.Index(peers, a.Peer), slices.Index(peers, b.Peer)),
			cmp.Compare(slices.Index(order, a.Load), slices.Index(order, b.Load)), cmp.Compare(a.Depth, b.Depth), cmp.Compare(a.Class, b.Class))
	})
}

// peers is the order of the comparisons.
var peers = []string{peerTgt, rawPut, rawGet}

// compare sets isergate's series against another.
func compare(ours, other *Series) *Comparison {
	ratio := func(field func(*Sample) float64) float64 { return ratios(ours, other, field) }
	c := &Comparison{Load: ours.Load, Depth: ours.Depth, Class: ours.Class, Peer: other.Target, Isergate: ours.Median, Other: other.Median,
		Rate: ratio(func(s *Sample) float64 { return s.MBPerSecond }),
		P50:  ratio(func(s *Sample) float64 { return s.P50 }),
		P99:  ratio(func(s *Sample) float64 { return s.P99 }),
		CPU:  ratio(func(s *Sample) float64 { return s.CPUPerGB }),
	}
	if c.Peer == rawGet { // a cold read gets more than it was asked for: operations are what compares
		c.Rate, c.CPU = ratio(func(s *Sample) float64 { return s.PerSecond }), ratio(func(s *Sample) float64 { return s.CPUPerOp })
	}
	return c
}

// ratios returns the median of roundRatios, or 0 if there are none.
func ratios(a, b *Series, field func(*Sample) float64) float64 {
	return median(roundRatios(a, b, field))
}

// roundRatios divides a by b in each round that measured both.
func roundRatios(a, b *Series, field func(*Sample) float64) (v []float64) {
	for i := range min(len(a.Samples), len(b.Samples)) {
		if x, y := field(&a.Samples[i]), field(&b.Samples[i]); x > 0 && y > 0 {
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
	for _, s := range r.sections() {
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

// markdown returns the report for docs/reference/performance.md.
func (r *Report) markdown() string {
	var b strings.Builder
	for _, s := range r.sections() {
		b.WriteString(s.markdown())
	}
	return b.String()
}

// replaceIn returns text with what is between the marks of each section replaced by it. A page
// need not show every part, but text without any mark is refused as the wrong file.
func (r *Report) replaceIn(text string) (_ string, err error) {
	for _, s := range r.sections() {
		if strings.Contains(text, "<!-- bench ") && !strings.Contains(text, s.begin) && !strings.Contains(text, s.end) {
			continue
		}
		if text, err = s.replaceIn(text); err != nil {
			return "", err
		}
	}
	return text, nil
}

func (s section) replaceIn(text string) (string, error) {
	before, rest, found := strings.Cut(text, s.begin)
	_, after, closed := strings.Cut(rest, s.end)
	if !found || !closed {
		return "", fmt.Errorf("no %s and %s", s.begin, s.end)
	}
	return before + strings.TrimSuffix(s.markdown(), "\n") + after, nil
}
