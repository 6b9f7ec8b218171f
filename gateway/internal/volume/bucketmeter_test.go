package volume

import (
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
)

func TestBucketMeterCoversADay(t *testing.T) {
	var m bucketMeter
	var now time.Time
	window := func(c conditions) time.Duration {
		return now.Sub(m.observe(now, c, func() api.BucketTraffic { return api.BucketTraffic{} }).at)
	}
	for age := time.Duration(0); age < 72*time.Hour; age, now = age+time.Minute, now.Add(time.Minute) {
		if got := window(conditions{}); got < min(age-time.Minute, 23*time.Hour) || got > min(max(0, age-meterWarmUp), 24*time.Hour) {
			t.Fatalf("after %s the readings cover %s", age, got)
		}
	}
	if got := window(conditions{owned: true}); got != 0 {
		t.Errorf("a new owner counts %s as a replica", got)
	}
}
