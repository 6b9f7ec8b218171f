package cost

import (
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

func TestEstimateIncludesMirrors(t *testing.T) {
	var volumes []catalog.Volume
	var traffic []api.BucketTraffic
	for i, bucket := range []string{"s3://first", "s3://first", "s3://other"} {
		volumes = append(volumes, catalog.Volume{ID: uuid.New(), Name: "abc"[i : i+1], Bucket: bucket})
		traffic = append(traffic, api.BucketTraffic{
			UUID: volumes[i].ID.String(), Seconds: day, Requests: api.RequestCounts{Put: 10000, Get: 50000}, DeletedBytes: 10 << 30,
			Storage: stored(api.VolumeStorage{StoredBytes: 100 << 30}),
		})
	}
	mirrors := []catalog.Mirror{
		{Name: "far", Source: "s3://first", DeleteAfter: 10 * day * time.Second},
		{Name: "former", Source: "s3://other", Switched: true},
	}
	// Each volume has 100 GiB and ten days of deletions there, and 300,000 PUTs.
	got := Estimate(configure(t, "scrub: {no_reads: true}"), true, volumes, nil, mirrors, traffic)
	if m := got.Mirrors; len(m) != 1 || m[0].StoredBytes != 400<<30 || m[0].PutRequests != 600000 || describe(m[0].CostAmounts) != "9.20 + 3.00 + 0.00 = 12.20" {
		t.Errorf("%+v", m)
	}
	if a, c := got.Volumes[0], got.Volumes[2]; describe(a.CostAmounts) != "2.30 + 2.10 + 0.00 = 4.40" || len(a.Mirrors) != 1 || len(c.Mirrors) != 0 {
		t.Errorf("%+v\n%+v", a, c)
	}
	if describe(got.CostAmounts) != "16.10 + 9.30 + 0.00 = 25.40" {
		t.Errorf("%+v", got.CostAmounts)
	}
	got = Estimate(configure(t, "scrub: {read_period: 1440h}"), true, volumes, nil, mirrors, traffic)
	if m := got.Mirrors[0]; m.EgressBytes != 200<<30 || m.GetRequests != 200<<30/(8<<20) {
		t.Errorf("with the scrub: %+v", m)
	}
}
