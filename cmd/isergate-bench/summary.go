package main

import (
	"cmp"
	"os"
	"slices"
	"strconv"
	"strings"
)

// This file formats the README's table. Its rows come from separate runs, so it takes them from the performance page.

// headline is a row of the performance page, and its name in the README.
type headline struct{ row, name string }

var (
	adapterHeadlines = []headline{
		{"4 KiB hot read, depth 32", "4 KiB read from memory, depth 32"},
		{"128 KiB read from disk, depth 16", "128 KiB read from disk, depth 16"},
	}
	clusterHeadlines = []headline{
		{"8 KiB commit", "8 KiB write and flush"},
		{"4 KiB random write", "4 KiB random write"},
		{"1 MiB sequential write", "1 MiB sequential write"},
	}
)

// rewriteSummary makes the README's table agree with the performance page.
func rewriteSummary() error {
	page, err := os.ReadFile(performancePage)
	if err != nil {
		return err
	}
	return replaceInFile(readmePage, summary(string(page)))
}

// summary returns the headlines that the page has, and the iSER workload that compares worst with tgt.
func summary(page string) section {
	t := table{{"Setup", "Workload", ours, "Compared with"}}
	adapter := pageRows(page, "bench adapter rates")
	for _, h := range withWeakest(adapterHeadlines, adapter) {
		if row := findRow(adapter, h.row); row != nil {
			unit := " " + row["Rate"]
			t = append(t, []string{"iSER, one node", h.name, row[ours] + unit, "tgt: " + row.fasterTgt() + unit})
		}
	}
	cluster := pageRows(page, "bench cluster")
	for _, h := range clusterHeadlines {
		if row := findRow(cluster, h.row); row != nil {
			t = append(t, []string{"TCP, three nodes", h.name + ", depth " + row["Depth"], row[ours], "Ceph: " + row["Ceph RBD"]})
		}
	}
	return marked("summary", []table{t})
}

// withWeakest adds the row with the lowest ratio to tgt's rate, unless it is a headline already.
func withWeakest(headlines []headline, rows []pageRow) []headline {
	if len(rows) == 0 {
		return headlines
	}
	ratio := func(row pageRow) float64 { return parseNumber(row[ours]) / parseNumber(row.fasterTgt()) }
	weakest := slices.MinFunc(rows, func(a, b pageRow) int { return cmp.Compare(ratio(a), ratio(b)) })["Workload"]
	if slices.ContainsFunc(headlines, func(h headline) bool { return h.row == weakest }) {
		return headlines
	}
	return append(slices.Clone(headlines), headline{weakest, weakest})
}

// pageRow has the cells of a published row by their headings, without their ranges.
type pageRow map[string]string

// pageRows returns the rows of the table between a section's marks.
func pageRows(page, mark string) (rows []pageRow) {
	s := marked(mark, nil)
	_, text, _ := strings.Cut(page, s.begin)
	text, _, _ = strings.Cut(text, s.end)
	var headings []string
	for line := range strings.Lines(text) {
		if !strings.HasPrefix(line, "| ") {
			continue
		}
		cells := strings.Split(strings.Trim(line, "| \n"), " | ")
		if headings == nil {
			headings = cells
			continue
		}
		row := pageRow{}
		for i := range min(len(cells), len(headings)) {
			row[headings[i]], _, _ = strings.Cut(cells[i], " (")
		}
		rows = append(rows, row)
	}
	return rows
}

func findRow(rows []pageRow, workload string) pageRow {
	for _, row := range rows {
		if row["Workload"] == workload {
			return row
		}
	}
	return nil
}

// fasterTgt returns the rate of tgt's faster mode.
func (row pageRow) fasterTgt() string {
	threads, aio := row[tgtThreadsHeading], row[tgtAIOHeading]
	if parseNumber(aio) > parseNumber(threads) {
		return aio
	}
	return threads
}

// parseNumber reverses number.
func parseNumber(text string) float64 {
	v, _ := strconv.ParseFloat(strings.ReplaceAll(text, ",", ""), 64) // "-" stands for 0
	return v
}
