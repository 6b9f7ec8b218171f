package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
)

var agedRows = []struct{ name, unit string }{
	{"Random write rate against a new volume", "of-new-write-rate"},
	{"The database's write rate against a new volume", "of-new-database-rate"},
	{"CPU per write, µs", "cpu-µs/write"},
	{"Disk per write, KiB", "disk-KiB/write"},
	{"Snapshot of one write, s", "s/snapshot"},
	{"Snapshot of 20,000 writes, s", "s/snapshot-of-20000-writes"},
	{"Usable clone, s", "s/clone"},
	{"Restore until it serves, s", "s/restore"},
	{"Local map, MiB", "MiB/map"},
}

// AgedVolume is one result of BenchmarkAgedVolume.
type AgedVolume struct {
	GiB     int                `json:"gib"`
	Metrics map[string]float64 `json:"metrics"` // by unit
}

// millionExtents counts an extent for each 4 KiB.
func (v AgedVolume) millionExtents() string { return number(float64(v.GiB<<18) / 1e6) }

// aged runs BenchmarkAgedVolume of the source tree. It is a test of package cache, because it
// generates the volume's objects instead of storing them.
func (h *harness) aged(ctx context.Context) error {
	binary, env := filepath.Join(h.dir, "cache.test"), append(os.Environ(), "TMPDIR="+h.dir)
	build := exec.CommandContext(ctx, "go", "test", "-c", "-vet=off", "-o", binary, "github.com/isergate/isergate/cache")
	build.Env = env
	if out, err := build.CombinedOutput(); err != nil {
		return fmt.Errorf("build the aged part, which needs Go and the source tree: %w: %s", err, out)
	}
	benchmark := exec.CommandContext(ctx, binary, "-test.run=^$", "-test.bench=^BenchmarkAgedVolume$", "-test.benchtime=1x")
	benchmark.Env = env
	out, err := benchmark.CombinedOutput()
	if h.say("%s", out); err == nil {
		h.report.Aged, err = parseAged(string(out))
	}
	if err != nil {
		return fmt.Errorf("run BenchmarkAgedVolume: %w", err)
	}
	return nil
}

// parseAged reads the benchmark's output. Every result must have all units of agedRows.
func parseAged(out string) (volumes []AgedVolume, err error) {
	for line := range strings.Lines(out) {
		v := AgedVolume{Metrics: map[string]float64{}}
		if _, err := fmt.Sscanf(line, "BenchmarkAgedVolume/%dGiB", &v.GiB); err != nil {
			continue
		}
		fields := strings.Fields(line) // name, iterations, and pairs of value and unit
		for i := 2; i+1 < len(fields); i += 2 {
			if v.Metrics[fields[i+1]], err = strconv.ParseFloat(fields[i], 64); err != nil {
				return nil, err
			}
		}
		for _, row := range agedRows {
			if _, found := v.Metrics[row.unit]; !found {
				return nil, fmt.Errorf("the result for %d GiB lacks %s", v.GiB, row.unit)
			}
		}
		volumes = append(volumes, v)
	}
	if len(volumes) == 0 {
		return nil, errors.New("it printed no result")
	}
	return volumes, nil
}

func (r *Report) agedTable() table {
	t := table{{"Size; million extents"}}
	if len(r.Aged) == 0 {
		return t
	}
	for _, row := range agedRows {
		t = append(t, []string{row.name})
	}
	for _, v := range r.Aged {
		t[0] = append(t[0], fmt.Sprintf("%d GiB; %s", v.GiB, v.millionExtents()))
		for i, row := range agedRows {
			t[i+1] = append(t[i+1], number(v.Metrics[row.unit]))
		}
	}
	return t
}
