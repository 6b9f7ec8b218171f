package e2e

import (
	"fmt"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/initiator"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// Three volumes that one node owns have three owners after a while, and so three nodes do their work. What that brings is measured.
func TestOwnersShare(t *testing.T) {
	testtier.Long.Only(t)
	volumes := []string{"a", "b", "c"}
	c := startNodes(t, "file://"+t.TempDir(), len(volumes), nil)
	for i, v := range volumes {
		c.all[0].run("volume", "create", v, "--size", "64MiB", "--target", crashTarget, "--lun", strconv.Itoa(i))
	}
	owners := func() map[string]bool {
		all := map[string]bool{}
		for _, v := range volumes {
			c.inSync(v, len(c.all))
			all[c.all[0].show(v).Owner] = true
		}
		return all
	}
	if n := len(owners()); n != 1 {
		t.Fatalf("volumes that were made at one node have %d owners", n)
	}
	for _, pattern := range []bench.Pattern{bench.RandWrite, bench.RandRead} {
		c.share(pattern, len(volumes))
	}
	c.until("each node owns a volume", func() bool { return len(owners()) == len(volumes) })
	for _, pattern := range []bench.Pattern{bench.RandWrite, bench.RandRead} {
		c.share(pattern, len(volumes))
	}
}

// share puts the same load on all volumes at once, and reports what they did together and what that took of each node.
func (c *nodes) share(pattern bench.Pattern, volumes int) {
	c.t.Helper()
	used := func(g *gatewayProcess) float64 {
		seconds, err := strconv.ParseFloat(g.metric("process_cpu_seconds_total"), 64)
		if err != nil {
			c.t.Fatal(err)
		}
		return seconds
	}
	var before []float64
	for _, g := range c.all {
		before = append(before, used(g))
	}
	var all sync.WaitGroup
	results, errs := make([]*bench.Result, volumes), make([]error, volumes)
	for i := range volumes {
		all.Go(func() {
			o := initiator.Options{Portal: c.all[0].portal, InitiatorName: "iqn.2026-11.io.isergate:load", TargetName: crashTarget}
			results[i], errs[i] = bench.Run(c.t.Context(), bench.Options{Pattern: pattern, Depth: 16, Duration: 10 * time.Second, Seed: 1, Force: true, Open: bench.OpenLUN(o, uint16(i))})
		})
	}
	all.Wait()
	rate, took := 0.0, ""
	for i, r := range results {
		if errs[i] != nil || r.Errors > 0 {
			c.t.Fatalf("%+v, %v", r, errs[i])
		}
		rate += float64(r.Operations) / r.Elapsed.Seconds()
	}
	for i, g := range c.all {
		took += fmt.Sprintf(" %.1f", used(g)-before[i])
	}
	c.t.Logf("campaign: %s of 4 KiB on %d volumes at once: %.0f/s, seconds of CPU of each node%s in 10 s", pattern, volumes, rate, took)
}
