package charts

import (
	"fmt"
	"slices"
	"testing"

	"github.com/isergate/isergate/gateway/api"
)

func TestSlowPeriodEndsWhenItsCauseChanges(t *testing.T) {
	var steps []row
	var points []api.ChartPoint
	for i, wait := range []struct{ s3, replication float32 }{{12, 1}, {1, 8}, {1, 9}, {}, {6, 5}, {5, 6}, {6, 5}} {
		steps = append(steps, row{at: int64(i), Values: Values{
			WriteCount: 10, WriteTime: (wait.s3 + wait.replication) * 1e9, PeakLatency: max(wait.s3, wait.replication) * 1e9,
			BucketWait: wait.s3 * 1e9, ReplicationWait: wait.replication * 1e9,
		}})
		points = append(points, steps[i].point(int64(i), int64(i+1)))
	}
	var got []string
	for _, p := range new(Store).slowPeriods(steps, points, nil) {
		got = append(got, fmt.Sprintf("%d-%d %s %.0fs", p.Start, p.End, p.Cause, p.PeakLatencySeconds))
	}
	if want := []string{"0-1 s3 12s", "1-3 replication 9s", "4-7 s3 6s"}; !slices.Equal(got, want) {
		t.Errorf("periods %q, want %q", got, want)
	}
}
