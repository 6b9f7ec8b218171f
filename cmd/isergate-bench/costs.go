package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/iser/initiator/bench"
)

// switchSampling is how many goroutine switches the Go runtime makes for each that it times.
const switchSampling = 8

// counts is what a target has done so far. A count is 0 if the target or the kernel does not keep it.
type counts struct {
	calls     float64 // read and write system calls
	diskBytes float64 // written to the device; a process's own count includes all of each large page that it dirties
	switches  float64 // of goroutines
}

// countProcesses makes the target's CPU time and calls the sum of these processes'.
func (t *target) countProcesses(all ...*process) {
	for _, p := range all {
		t.pids = append(t.pids, p.cmd.Process.Pid)
	}
	t.cpu = func() (sum time.Duration, err error) {
		for _, pid := range t.pids {
			used, failed := processCPU(pid)
			sum, err = sum+used, errors.Join(err, failed)
		}
		return sum, err
	}
}

// countNodes makes the target's costs and profiles cover these gateways.
func (t *target) countNodes(nodes ...*gateway) {
	t.nodes = nodes
	for _, g := range nodes {
		t.countProcesses(g.process)
	}
	if len(nodes) == 1 {
		return
	}
	t.profile = func(ctx context.Context, name string, d time.Duration) error {
		var group errgroup.Group
		for i, g := range nodes {
			group.Go(func() error { return g.profile(ctx, fmt.Sprintf("%s.node%d", name, i+1), d) })
		}
		return group.Wait()
	}
}

// metric sums a counter over the target's gateways. A counter can be absent until its first use.
func (t *target) metric(ctx context.Context, name string) (sum float64, err error) {
	for _, g := range t.nodes {
		if n, failed := g.metric(ctx, name); !errors.Is(failed, errNoMetric) {
			sum, err = sum+float64(n), errors.Join(err, failed)
		}
	}
	return sum, err
}

// counts reads the counters of the target's processes, and of the device of dir.
func (t *target) counts(ctx context.Context, dir string) (c counts) {
	var s unix.Stat_t
	if len(t.pids) == 0 || unix.Stat(dir, &s) != nil {
		return c
	}
	var other, sectors uint64
	for _, pid := range t.pids {
		var reads, writes uint64
		process, _ := os.ReadFile(fmt.Sprintf("/proc/%d/io", pid))
		_, _ = fmt.Sscanf(string(process), "rchar: %d\nwchar: %d\nsyscr: %d\nsyscw: %d", &other, &other, &reads, &writes)
		c.calls += float64(reads + writes)
	}
	device, _ := os.ReadFile(fmt.Sprintf("/sys/dev/block/%d:%d/stat", unix.Major(uint64(s.Dev)), unix.Minor(uint64(s.Dev))))
	_, _ = fmt.Sscan(string(device), &other, &other, &other, &other, &other, &other, &sectors)
	timed, _ := t.metric(ctx, "go_sched_latencies_seconds_count") // 0.3.0 lacks it
	c.diskBytes, c.switches = float64(sectors*512), timed*switchSampling
	return c
}

// awaitIdle waits until the target uses under a tenth of a core for one step, so that work which
// follows an upload is counted. It gives up after 20 steps.
func (t *target) awaitIdle(step time.Duration) error {
	for range 20 {
		before, err := t.cpu()
		time.Sleep(step)
		after, failed := t.cpu()
		if err := errors.Join(err, failed); err != nil || after-before < step/10 {
			return err
		}
	}
	return nil
}

// downloaded reads the whole LUN, and returns how many bytes the target's gateways have got from
// the bucket since they started.
func (t *tier) downloaded(ctx context.Context, u *target) (float64, error) {
	reading, cancel := context.WithTimeout(ctx, stopPatience) // a read of a forgotten object retries for ever
	defer cancel()
	if err := t.pass(reading, u, bench.Read, t.o.Size); err != nil {
		return 0, fmt.Errorf("cannot read the data back; it may have left both the cache and the S3 stand-in: %w", err)
	}
	if err := errors.Join(u.settle(ctx), syncFS(t.dir)); err != nil {
		return 0, err
	}
	whole, err := u.metric(ctx, `isergate_object_bytes_total{op="get"}`)
	ranges, failed := u.metric(ctx, `isergate_object_bytes_total{op="get_range"}`)
	return whole + ranges, errors.Join(err, failed)
}
