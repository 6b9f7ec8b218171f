package main

import (
	"fmt"
	"slices"
	"strings"
)

// This file judges a run. Its tables are printed, but not published.

// slowerRatio is the ratio to the last release's rate below which a round counts as slower.
const slowerRatio = 0.9

// regression judges the ratios of a row's rate to the last release's, in a run of so many rounds.
func regression(ratios []float64, rounds int) (verdict string, regressed bool) {
	slower := 0
	for _, ratio := range ratios {
		if ratio < slowerRatio {
			slower++
		}
	}
	switch {
	case len(ratios) == 0:
		return "not compared", false
	case slower < len(ratios):
		return fmt.Sprintf("ok: over 10%% slower in %d of %d rounds", slower, len(ratios)), false
	case len(ratios) < rounds:
		return fmt.Sprintf("undecided: over 10%% slower, but only %d of %d rounds ran", slower, rounds), false
	}
	return fmt.Sprintf("SLOWER: over 10%% in %d of %d rounds", slower, slower), true
}

// verdicts returns the tables that have figures.
func (r *Report) verdicts() []section {
	all := []section{r.roundsSection(), {tables: []table{r.goalTable()}}, r.adapterRoundsSection(), {tables: []table{r.adapterGoalTable()}}}
	return slices.DeleteFunc(all, func(s section) bool { return len(s.tables[0]) == 1 })
}

// roundsSection has the ratios of every round, also those of an unfinished run.
func (r *Report) roundsSection() section {
	t := table{{"Workload", "Target", "vs. peer, by round", "vs. last release, by round", "Stolen, by round", "Verdict"}}
	var compared, regressed int
	for _, v := range allTargets() {
		for _, w := range workloads {
			s := r.series(w, v.name)
			if v.release == "" || s.Samples == nil || !w.timed() {
				continue
			}
			ratios := roundRatios(s, r.series(w, v.release), perSecond)
			verdict, slower := regression(ratios, r.Options.Rounds)
			if len(ratios) >= max(1, r.Options.Rounds) {
				compared++
			}
			if slower {
				regressed++
			}
			t = append(t, []string{w.name, v.name, list(roundRatios(s, r.series(w, v.peer), perSecond), number), list(ratios, number),
				list(s.values(func(m Sample) float64 { return m.Stolen }), percent), verdict})
		}
	}
	return section{tables: []table{t}, about: []string{fmt.Sprintf(
		"%d of %d rows were compared with the last release in every round. %d of those were over 10%% slower in every round.", compared, len(t)-1, regressed)}}
}

func list(values []float64, format func(float64) string) string {
	if len(values) == 0 {
		return "-"
	}
	texts := make([]string, len(values))
	for i, v := range values {
		texts[i] = format(v)
	}
	return strings.Join(texts, ", ")
}

// goal is a figure that three nodes should reach with their caches 90% full.
type goal struct {
	key, figure string
	field       func(Sample) float64
	against     string // the target whose figure divides ours; empty: none
	limit       float64
	atMost      bool
}

var goals = []goal{
	{"commit-alone", "rate vs. Ceph", perSecond, peerCeph, 2.7, false},
	{"commit-alone", "p99 vs. Ceph", p99, peerCeph, 0.7, true},
	{"write-4k", "rate vs. Ceph", perSecond, peerCeph, 7.5, false},
	{"write-many", "rate vs. Ceph", perSecond, peerCeph, 7, false},
	{"mixed", "rate vs. Ceph", perSecond, peerCeph, 4.3, false},
	{"write-64k", "rate vs. Ceph", perSecond, peerCeph, 2, false},
	{"write-1m", "rate vs. Ceph", perSecond, peerCeph, 1, false},
	{"write-1m", "bytes per byte on all disks", diskMoved, "", 5, true},
	{"write-1m", "CPU vs. last release", cpuPerOp, releaseOwner, 0.7, true},
}

// verdict judges the median of the rounds.
func (g goal) verdict(rounds []float64) string {
	m := median(rounds)
	met := m >= g.limit
	if g.atMost {
		met = m <= g.limit
	}
	switch {
	case m == 0:
		return "not measured"
	case met:
		return "met"
	}
	return "missed"
}

func (r *Report) goalTable() table {
	t := table{{"Workload, cache 90% full", "Figure", "By round", "Median", "Goal", "Verdict"}}
	for _, g := range goals {
		w := workloadOf(g.key)
		s := r.series(w, owner)
		if s.Samples == nil {
			continue
		}
		rounds := s.values(g.field)
		if g.against != "" {
			rounds = roundRatios(s, r.series(w, g.against), g.field)
		}
		bound := "at least "
		if g.atMost {
			bound = "at most "
		}
		t = append(t, []string{w.name, g.figure, list(rounds, number), number(median(rounds)), fmt.Sprint(bound, g.limit), g.verdict(rounds)})
	}
	return t
}

func workloadOf(key string) workload {
	return workloads[slices.IndexFunc(workloads, func(w workload) bool { return w.key == key })]
}

// doubts names the samples that reached a limit of the method.
func (r *Report) doubts() (lines []string) {
	var unsteady, disturbed []string
	for _, s := range r.Measurements {
		name := fmt.Sprintf("%s on `%s` in round", s.Load, s.Target)
		var rounds []string
		for round, m := range s.Samples {
			if m.Unsteady {
				rounds = append(rounds, fmt.Sprint(round+1))
			}
			if m.Disturbed {
				disturbed = append(disturbed, fmt.Sprintf("%s %d (%s)", name, round+1, percent(m.Stolen)))
			}
		}
		if len(rounds) > 1 {
			name += "s"
		}
		if rounds != nil {
			unsteady = append(unsteady, name+" "+strings.Join(rounds, ", "))
		}
	}
	if unsteady != nil {
		lines = append(lines, "These samples did not become steady: "+strings.Join(unsteady, "; ")+".")
	}
	if disturbed != nil {
		lines = append(lines, fmt.Sprintf("These samples have too much stolen CPU time, even after %d attempts: %s.", maxAttempts, strings.Join(disturbed, "; ")))
	}
	return lines
}
