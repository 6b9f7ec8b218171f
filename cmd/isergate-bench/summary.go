package main

import (
	"fmt"
	"slices"
)

// This file formats the README's figures.

// oneNodeHeadlines are the workloads that the README also gives for one node.
var oneNodeHeadlines = []string{"read-memory", "commit-alone", "write-4k", "write-1m"}

func (r *Report) steadySummary() section {
	t := table{{"Nodes", "Workload", "Queue depth", "Rate", "vs. peer"}}
	for _, x := range r.clusterRows() {
		t = append(t, []string{"3", x.title(), fmt.Sprint(x.depth), x.rates(x.ours), x.ours.against(x.peer, perSecond)})
	}
	for _, x := range r.rows(ours) {
		if slices.Contains(oneNodeHeadlines, x.key) {
			t = append(t, []string{"1", x.title(), fmt.Sprint(x.depth), x.rates(x.ours), x.ours.against(x.peer, perSecond)})
		}
	}
	tables := []table{t}
	if iser := r.transportTable(); len(iser) > 1 {
		for i := range iser {
			iser[i] = iser[i][:5] // up to the nodes' CPU
		}
		tables = append(tables, iser)
	}
	remarks := slices.Clone(r.Notes)
	if r.doubts() != nil {
		remarks = append(remarks, "[Some samples]("+performancePage+"#three-copies) of this run were unsteady or disturbed.")
	}
	return marked("summary steady", tables, remarks...)
}
