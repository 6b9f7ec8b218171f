package main

import (
	"context"
	"fmt"
	"os"
	"time"

	"golang.org/x/sys/unix"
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
	if c[downloaded], err = downloads(ctx, s.nodes); err != nil {
		return c, err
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

// costsSince leaves out the CPU time of its own scrape.
func (s *site) costsSince(ctx context.Context, before costs) (costs, error) {
	used, err := s.cpu()
	if err != nil {
		return costs{}, err
	}
	c, err := s.costs(ctx)
	c[cpuMicros] = micros(used)
	for i := range c {
		c[i] -= before[i]
	}
	return c, err
}

// downloads returns the bytes that the nodes have read from the bucket.
func downloads(ctx context.Context, nodes []*gateway) (sum float64, _ error) {
	for _, g := range nodes {
		metrics, err := g.metrics(ctx)
		if err != nil {
			return 0, err
		}
		sum += metrics.sum("isergate_object_bytes_total", `op="get`)
	}
	return sum, nil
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

// tally is the outcome of one job.
type tally struct {
	measured window // gives the rate and the latencies
	unsteady bool

	// Of the whole job, with its warm-up.
	operations uint64
	clientCPU  time.Duration
	costs      costs
}

func (t tally) sample(block int) Sample {
	w, n := t.measured, float64(max(t.operations, 1))
	size := n * float64(block)
	return Sample{Operations: w.operations, PerSecond: w.rate(), MBPerSecond: w.rate() * float64(block) / 1e6,
		P50: micros(w.latencies.Quantile(0.5)), P99: micros(w.latencies.Quantile(0.99)), Max: micros(w.latencies.Quantile(1)),
		CPUPerOp: t.costs[cpuMicros] / n, ClientCPUPerOp: micros(t.clientCPU) / n,
		DiskWritten: t.costs[diskWritten] / size, DiskRead: t.costs[diskRead] / size, Downloaded: t.costs[downloaded] / size,
		Seconds: w.elapsed.Seconds(), Stolen: w.ticks.stolenShare(), Unsteady: t.unsteady}
}
