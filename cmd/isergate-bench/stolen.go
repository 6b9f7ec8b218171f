package main

import (
	"errors"
	"fmt"
	"os"
)

// This file repeats samples during which the hypervisor took too much CPU time.

const (
	defaultStolenPercent = 10
	maxAttempts          = 3 // for one sample
)

// cpuTicks counts the time of all cores.
type cpuTicks struct{ all, stolen uint64 }

// readTicks returns zeros if the kernel does not tell.
func readTicks() cpuTicks {
	text, _ := os.ReadFile("/proc/stat")
	return parseTicks(string(text))
}

// parseTicks reads the first line of /proc/stat. The fields after steal are part of earlier ones.
func parseTicks(text string) cpuTicks {
	var user, nice, system, idle, iowait, irq, softirq, steal uint64
	_, err := fmt.Sscanf(text, "cpu %d %d %d %d %d %d %d %d", &user, &nice, &system, &idle, &iowait, &irq, &softirq, &steal)
	if err != nil {
		return cpuTicks{}
	}
	return cpuTicks{user + nice + system + idle + iowait + irq + softirq + steal, steal}
}

// since returns zeros if a counter fell, which iowait can do.
func (t cpuTicks) since(earlier cpuTicks) cpuTicks {
	if t.all < earlier.all || t.stolen < earlier.stolen {
		return cpuTicks{}
	}
	return cpuTicks{t.all - earlier.all, t.stolen - earlier.stolen}
}

func (t cpuTicks) stolenShare() float64 { return float64(t.stolen) / float64(max(t.all, 1)) }

// stolenLimit returns the share of stolen time above which a sample is repeated. The hypervisor's
// work for a virtual disk counts as stolen too, so large blocks are allowed twice as much.
func (o *Options) stolenLimit(w workload) float64 {
	if w.large() {
		return 2 * o.StolenPercent / 100
	}
	return o.StolenPercent / 100
}

// undisturbed calls attempt until at most limit of the CPU time was stolen. If that never happens,
// it returns the attempt with the least, marked as disturbed. An attempt has a sample for each job.
// A stall can also cost a volume its owner or a copy, and such an attempt is never used.
func undisturbed(limit float64, attempt func() ([]Sample, error)) (best []Sample, err error) {
	attempts := 0
	for attempts < maxAttempts && (best == nil || best[0].Stolen > limit) {
		attempts++
		var samples []Sample
		samples, err = attempt()
		switch {
		case errors.Is(err, errMisplaced):
		case err != nil:
			return nil, err
		case best == nil || samples[0].Stolen < best[0].Stolen:
			best = samples
		}
	}
	if best == nil {
		return nil, err
	}
	for i := range best {
		best[i].Repeats, best[i].Disturbed = attempts-1, best[0].Stolen > limit
	}
	return best, nil
}
