package cost

import (
	"fmt"
	"strings"
	"testing"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

const (
	onAWS    = "s3://bucket?endpoint=https://s3.amazonaws.com"
	onB2     = "s3://bucket?endpoint=https://s3.us-west-004.backblazeb2.com"
	onWasabi = "s3://bucket?endpoint=https://s3.wasabisys.com"
	onMinIO  = "s3://bucket?endpoint=https://minio"
)

func settingsFor(bucket, cost string) string {
	return fmt.Sprintf("bucket: {url: %q}\ncost: {%s}", bucket, cost)
}

func TestEachBucketHasThePricesOfItsStore(t *testing.T) {
	for _, c := range []struct {
		main, cost, url string
		mirror          bool
		storage, egress float64
	}{
		{onWasabi, "", onWasabi, false, 0.0078, 0},
		{onWasabi, "storage_per_gib: 0.023", onWasabi, false, 0.023, 0},
		{onMinIO, "", onMinIO, false, 0.023, 0.09},
		{onMinIO, "storage_per_gib: 1, egress_per_gib: 0", onAWS, true, 0.023, 0.09},
		{onMinIO, "storage_per_gib: 1, egress_per_gib: 0", onAWS, false, 1, 0},
		{onWasabi, "", onAWS, false, 0.023, 0.09},
		{"file:///bucket", "storage_per_gib: 1, egress_per_gib: 0", onAWS, true, 1, 0.09},
		{onAWS, "", onMinIO, true, 0.023, 0},
		{onAWS, "egress_per_gib: 0", onAWS + "&region=eu-west-1", true, 0.023, 0},
		{onAWS, "mirrors: {far: {egress_per_gib: 2}}", onB2, true, 0.00695, 2},
	} {
		var state catalog.State
		if c.mirror {
			state.Mirrors = []catalog.Mirror{{Name: "far", URL: c.url, Source: c.main}}
		}
		if p := Charged(configure(t, settingsFor(c.main, c.cost)).Cost, &state, c.url); p.StoragePerGiB != c.storage || p.EgressPerGiB != c.egress {
			t.Errorf("%+v: got %+v", c, p)
		}
	}
}

// The mirror stores 100 GiB.
func TestAllowances(t *testing.T) {
	for _, c := range []struct {
		url          string
		dailyGiB     int64
		egress, says string
		warns        bool
	}{
		{onB2, 9, "0.00", "third-party", false},
		{onB2, 20, "3.00", "up to 3 times", false},
		{onAWS, 20, "54.00", "may save another 9.00", false},
		{onWasabi, 3, "0.00", "Wasabi", false},
		{onWasabi, 4, "0.00", "Wasabi", true},
	} {
		in := mirroredSite(t, "", aDay, api.MeterUsage{Bucket: c.url, Job: "scrub", MeterCounts: api.MeterCounts{DownloadedBytes: c.dailyGiB << 30}})
		in.State.Mirrors[0].URL = c.url
		got := Estimate(in)
		if fmt.Sprintf("%.2f", got.Egress) != c.egress || !strings.Contains(got.Stores[0].Text, c.says) || strings.Contains(fmt.Sprint(got.Notes), "suspend") != c.warns {
			t.Errorf("%+v: egress of %.2f, %+v, %q", c, got.Egress, got.Stores[0], got.Notes)
		}
	}
}

func TestAssumedPricesAreNamed(t *testing.T) {
	for cost, assumed := range map[string]bool{"": true, "egress_per_gib: 0": false} {
		in := mirroredSite(t, settingsFor(onMinIO, cost), aDay)
		in.State.Mirrors[0].URL = onMinIO
		if got := Estimate(in).Stores; strings.Contains(fmt.Sprint(got), "prices of Amazon S3 are assumed") != assumed {
			t.Errorf("%q: %+v", cost, got)
		}
	}
}
