package main

import (
	"cmp"
	"fmt"
	"iter"
	"slices"
	"strings"

	"github.com/isergate/isergate/gateway/units"
)

// This file formats and judges the results of the adapter part.

// adapterRow is a load with its series, by target.
type adapterRow struct {
	adapterLoad
	of map[string]*Series
}

// adapterRows yields the loads that any target has run.
func (r *Report) adapterRows() iter.Seq[adapterRow] {
	return func(yield func(adapterRow) bool) {
		for _, l := range adapterLoads {
			x, samples := adapterRow{l, map[string]*Series{}}, 0
			for _, target := range adapterTargets {
				x.of[target] = r.series(l.workload, target)
				samples += len(x.of[target].Samples)
			}
			if samples > 0 && !yield(x) {
				return
			}
		}
	}
}

func (l adapterLoad) title() string {
	if !l.hasRate() {
		return l.name
	}
	return fmt.Sprintf("%s, depth %d", l.name, l.depth)
}

// comparison returns the cells of a figure: isergate's median and range, tgt's medians, and the ratios to the other targets.
func (x adapterRow) comparison(field func(Sample) float64) []string {
	own := x.of[ours].values(field)
	cells := []string{number(median(own)) + extremes(own)}
	for _, target := range []string{peerTgt, peerTgtAIO} {
		cells = append(cells, number(median(x.of[target].values(field))))
	}
	for _, target := range []string{peerTgt, peerTgtAIO, release} {
		cells = append(cells, x.of[ours].against(x.of[target], field))
	}
	return cells
}

const tgtThreadsHeading, tgtAIOHeading = "tgt, threads", "tgt, `aio`"

var comparisonHeadings = []string{ours, tgtThreadsHeading, tgtAIOHeading, "vs. threads", "vs. `aio`", "vs. last release"}

func (r *Report) adapterCostTable() table {
	t := table{append([]string{"Workload", "Cost"}, comparisonHeadings...)}
	for x := range r.adapterRows() {
		for _, f := range x.costs {
			t = append(t, append([]string{x.title(), f.name}, x.comparison(f.field)...))
		}
	}
	return t
}

func (r *Report) adapterRateTable() table {
	t := table{append([]string{"Workload", "Rate"}, comparisonHeadings...)}
	for x := range r.adapterRows() {
		if x.depth > 1 {
			field, unit := x.unit()
			t = append(t, append([]string{x.title(), unit[1:]}, x.comparison(field)...))
		}
	}
	return t
}

func (r *Report) adapterConditions() string {
	o := r.Options
	text := fmt.Sprintf("Memory: %v. Journal: %v. Rounds: %d. Each steady rate covers at least %v.", units.Size(o.Memory), units.Size(o.Journal), o.Rounds, o.Time)
	if r.Machine.Tgt != "" {
		text += " tgt: " + r.Machine.Tgt + "."
	}
	return text
}

// adapterRoundsSection compares each cost and rate with the last release's, round by round.
func (r *Report) adapterRoundsSection() section {
	t := table{{"Workload", "Figure", "isergate", "Last release", "Speed vs. last release, by round", "Verdict"}}
	var regressed []string
	for x := range r.adapterRows() {
		current, last := x.of[ours], x.of[release]
		judge := func(f figure, speeds []float64) {
			verdict, slower := regression(speeds, r.Options.Rounds)
			if slower && !slices.Contains(regressed, x.key) {
				regressed = append(regressed, x.key)
			}
			t = append(t, []string{x.title(), f.name, number(f.field(current.Median)), number(f.field(last.Median)), list(speeds, number), verdict})
		}
		if current.Samples == nil || last.Samples == nil {
			continue
		}
		for _, f := range x.costs {
			judge(f, roundRatios(last, current, f.field))
		}
		if x.hasRate() {
			judge(figure{"IOPS", perSecond}, roundRatios(current, last, perSecond))
		}
	}
	verdict := "Over 10% slower than the last release in every round: " + cmp.Or(strings.Join(regressed, ", "), "none") + "."
	return section{tables: []table{t}, about: []string{verdict}}
}

// adapterGoal limits the ratio of one of isergate's costs to that of another target.
type adapterGoal struct {
	key     string
	cost    figure
	against string
	limit   float64
}

var adapterGoals = []adapterGoal{
	{"hot-4k", cpuFigure, peerTgtAIO, 1},
	{"hot-128k", cpuFigure, peerTgtAIO, 0.8},
	{"hot-1m", cpuFigure, peerTgtAIO, 0.2},
	{"hot-latency", latencyFigure, peerTgtAIO, 0.65},
	{"lone", cpuFigure, peerTgt, 1},
	{"disk-4k", cpuFigure, peerTgt, 1},
	{"disk-128k", cpuFigure, peerTgt, 0.6},
	{"commit", latencyFigure, peerTgt, 1},
	{"quorum", cpuFigure, release, 0.88},
}

func (r *Report) adapterGoalTable() table {
	t := table{{"Workload", "Cost", "Against", "By round", "Median", "Goal", "Verdict"}}
	for x := range r.adapterRows() {
		for _, g := range adapterGoals {
			rounds := roundRatios(x.of[ours], x.of[g.against], g.cost.field)
			if g.key == x.key && rounds != nil {
				t = append(t, []string{x.title(), g.cost.name, g.against, list(rounds, number), number(median(rounds)),
					fmt.Sprint("at most ", g.limit), goal{limit: g.limit, atMost: true}.verdict(rounds)})
			}
		}
	}
	return t
}
