package e2e

import (
	"slices"
	"testing"
	"time"
)

// BenchmarkSlowDisk reports the median write latency before a disk turns slow, meanwhile and after
// the recovery, which is when it is back within twice the first. Run it with -benchtime 1x.
func BenchmarkSlowDisk(b *testing.B) {
	for node, role := range []string{"owner", "replica"} {
		b.Run(role, func(b *testing.B) {
			c := startNodes(b, "file://"+b.TempDir(), 3, nil, ownDisk)
			c.create()
			unit, _, closeUnit, err := c.opener()(b.Context())
			if err != nil {
				b.Fatal(err)
			}
			defer closeUnit()
			median := func(d time.Duration) float64 {
				var took []time.Duration
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(20 * time.Millisecond) {
					sent := time.Now()
					if err := unit.Write(b.Context(), 0, make([]byte, 4096), false); err != nil {
						b.Fatal(err)
					}
					took = append(took, time.Since(sent))
				}
				slices.Sort(took)
				return took[len(took)/2].Seconds() * 1000
			}
			normal, began := median(20*time.Second), time.Now()
			defer slowDisk(c.all[node])()
			b.ReportMetric(normal, "ms-before")
			median(2 * time.Second) // until the first freeze has taken effect
			b.ReportMetric(median(3*time.Second), "ms-slow")
			if !poll(time.Minute, func() bool { return median(time.Second) <= 2*normal }) {
				b.Fatal("writes stay slow")
			}
			b.ReportMetric(time.Since(began).Seconds(), "s-to-recover")
			b.ReportMetric(median(max(time.Second, 30*time.Second-time.Since(began))), "ms-after")
		})
	}
}
