package volume

import (
	"time"

	"github.com/isergate/isergate/gateway/internal/charts"
)

// idleChartInterval is how often the charts look at the backlog and space of an idle volume.
const idleChartInterval = 10 * time.Minute

// Charts returns what the volumes have recorded for the long-term charts.
func (s *Set) Charts() *charts.Recorder { return &s.charts }

// chart records a step of the history, and returns the volume's dirty bytes.
func (v *Volume) chart(now time.Time, step charts.Values, owned bool) float32 {
	if engine := v.Engine(); engine == nil || !owned {
		if v.chartDue = now; step[charts.ReadCount]+step[charts.WriteCount]+step[charts.PeakLatency] == 0 {
			return 0
		}
	} else if step != (charts.Values{}) || !now.Before(v.chartDue) {
		status, usage := engine.Status(), engine.BucketUsage()
		if usage.MeasuredAt.IsZero() {
			usage.StoredBytes = status.ObjectBytes
		}
		v.set.charts.SetStored(v.ID, usage.StoredBytes)
		if step[charts.DirtyBytes], v.chartDue = float32(status.DirtyBytes), now; status.DirtyBytes == 0 {
			v.chartDue = now.Add(idleChartInterval)
		}
	}
	v.set.charts.Add(v.ID, step)
	return step[charts.DirtyBytes]
}
