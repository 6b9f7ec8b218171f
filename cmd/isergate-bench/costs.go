package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/initiator/bench"
)

// costs is what a site has used. A count stays 0 if the kernel does not keep it.
type costs [downloaded + 1]float64

const (
	cpuMicros   = iota
	diskWritten // by the whole device: a process's own count includes all of each large page that it dirties
	diskRead
	downloaded
)

func (s *site) costs(ctx context.Context) (c costs, err error) {
	for _, g := range s.nodes {
		metrics, err := g.metrics(ctx)
		if err != nil {
			return c, err
		}
		c[downloaded] += metrics.sum("isergate_object_bytes_total", `op="get`)
	}
	used, err := s.cpu()
	if err != nil {
		return c, err
	}
	c[cpuMicros] = micros(used)
	for _, p := range s.processes {
		c[diskRead] += p.io("read_bytes")
	}
	var other, sectors uint64
	var dir unix.Stat_t
	err = unix.Stat(s.dir, &dir)
	device, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(uint64(dir.Dev)), unix.Minor(uint64(dir.Dev))))
	_, _ = fmt.Sscan(string(device), &other, &other, &other, &other, &other, &other, &sectors)
	c[diskWritten] = float64(sectors * 512)
	return c, err
}

// cpu returns the CPU time of all servers.
func (s *site) cpu() (sum time.Duration, _ error) {
	for _, p := range s.processes {
		used, err := p.cpu()
		if err != nil {
			return 0, err
		}
		sum += used
	}
	return sum, nil
}

// tally sums the passes of one sample.
type tally struct {
	operations         uint64
	elapsed, clientCPU time.Duration
	latencies          bench.Histogram
	costs              costs
	serial             map[string]float64 // µs per operation
}

func (t *tally) add(r *bench.Result, err error) error {
	if err == nil {
		t.operations += r.Operations
		t.elapsed += r.Elapsed
		t.clientCPU += r.CPU
		t.latencies.Merge(r.Histogram)
	}
	return err
}

// setSerial takes the CPU times of a profile that began with the only pass so far.
func (t *tally) setSerial(used map[string]time.Duration, profiled time.Duration) {
	operations := float64(t.operations) * min(1, profiled.Seconds()/t.elapsed.Seconds())
	t.serial = map[string]float64{}
	for function, d := range used {
		t.serial[function] = micros(d) / operations
	}
}

func (t *tally) sample(block int) Sample {
	n := float64(max(t.operations, 1))
	size, seconds := n*float64(block), t.elapsed.Seconds()
	return Sample{Operations: t.operations, PerSecond: n / seconds, MBPerSecond: size / seconds / 1e6,
		P50: micros(t.latencies.Quantile(0.5)), P99: micros(t.latencies.Quantile(0.99)), Max: micros(t.latencies.Quantile(1)),
		CPUPerOp: t.costs[cpuMicros] / n, ClientCPUPerOp: micros(t.clientCPU) / n,
		DiskWritten: t.costs[diskWritten] / size, DiskRead: t.costs[diskRead] / size, Downloaded: t.costs[downloaded] / size}
}
