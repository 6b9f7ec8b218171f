package cost

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

const first, far = "s3://first", "s3://far"

// mirroredSite has one volume of 100 GiB, whose owner has observed it for some seconds.
func mirroredSite(t *testing.T, settings string, seconds float64, recent ...api.MeterUsage) Input {
	id := uuid.New()
	for i := range recent {
		if recent[i].Seconds = seconds; recent[i].Job != "other" {
			recent[i].Volume = id.String()
		}
	}
	owned := api.BucketTraffic{UUID: id.String(), Seconds: seconds, Storage: stored(api.VolumeStorage{StoredBytes: 100 << 30})}
	return Input{
		Config: configure(t, settings), Home: first, Readings: []Reading{{MeterReading: api.MeterReading{Recent: recent, Volumes: []api.BucketTraffic{owned}}}},
		State: &catalog.State{Volumes: []catalog.Volume{{ID: id, Name: "v", Bucket: first}}, Mirrors: []catalog.Mirror{{Name: "far", URL: far, Source: first}}},
		Listing: &api.BucketListing{Bytes: map[string]map[string]int64{
			first: {id.String(): 90 << 30, uuid.Nil.String(): 10 << 30}, far: {id.String(): 140 << 30, uuid.Nil.String(): 50 << 30},
		}},
	}
}

func describeJobs(jobs []api.JobCost) string {
	var all []string
	for _, x := range jobs {
		all = append(all, fmt.Sprintf("%s %s %.2f", strings.TrimPrefix(x.Bucket, "s3://"), x.Job, x.Total))
	}
	return strings.Join(all, ", ")
}

func TestEstimateByBucketAndJob(t *testing.T) {
	got := Estimate(mirroredSite(t, "cost: {mirrors: {far: {storage_per_gib: 0.01, egress_per_gib: 0.01}, typo: {}}}", aDay,
		api.MeterUsage{Bucket: first, Job: "upload", MeterCounts: api.MeterCounts{Put: 10000}},
		api.MeterUsage{Bucket: first, Job: "scrub", MeterCounts: api.MeterCounts{DownloadedBytes: 1 << 30, ListedBytes: 1 << 30}},
		api.MeterUsage{Bucket: first, Job: "verify", Once: true, MeterCounts: api.MeterCounts{DownloadedBytes: 100 << 30}},
		api.MeterUsage{Bucket: first, Job: "other", MeterCounts: api.MeterCounts{Get: 10000}},
		api.MeterUsage{Bucket: far, Job: "scrub", MeterCounts: api.MeterCounts{DownloadedBytes: 1 << 30}},
		api.MeterUsage{Bucket: "s3://removed", Job: "mirror", MeterCounts: api.MeterCounts{Put: 10000}},
	))
	if want := "first verify 9.00, first scrub 5.40, first storage 2.53, far storage 2.00, first upload 1.50, far scrub 0.30, first other 0.12"; describeJobs(got.Jobs) != want {
		t.Errorf("got  %s\nwant %s", describeJobs(got.Jobs), want)
	}
	v, m := got.Volumes[0], got.Mirrors[0]
	if sum := v.Plus(m.CostAmounts).Plus(got.Unassigned.CostAmounts); describe(sum) != describe(got.CostAmounts) || got.Jobs[0].Once != got.Jobs[0].Total {
		t.Errorf("the rows come to %s: %+v", describe(sum), got)
	}
	if m.StoredBytes != 200<<30 || v.Mirrors[0].StoredBytes != 150<<30 || m.Prices.EgressPerGiB != 0.01 {
		t.Errorf("%+v, %+v", m, v.Mirrors)
	}
	if a := v.Advice[0]; fmt.Sprintf("%s %.2f", a.Setting, a.Saving) != "scrub.read_period 3.00" {
		t.Errorf("%+v", a)
	}
	if len(got.Notes) != 1 || !strings.Contains(got.Notes[0], `"typo"`) {
		t.Errorf("%q", got.Notes)
	}
}

func TestBriefObservation(t *testing.T) {
	got := Estimate(mirroredSite(t, "cost: {storage_per_gib: 0}", 3600,
		api.MeterUsage{Bucket: first, Job: "read", MeterCounts: api.MeterCounts{DownloadedBytes: 2 << 30}},
		api.MeterUsage{Bucket: first, Job: "scrub", MeterCounts: api.MeterCounts{DownloadedBytes: 1 << 30}},
	))
	if jobs, floor := describeJobs(got.Jobs[:2]), describeJobs(got.Floor[:2]); jobs != "first read 129.60, first scrub 2.70" || floor != "first read 5.40, first scrub 2.70" {
		t.Errorf("estimate: %s; floor: %s", jobs, floor)
	}
}

func TestStaleReadingFades(t *testing.T) {
	now := time.Now()
	for age, want := range map[time.Duration]int64{0: 30000, 2 * day: 15000, 5 * day: 0} {
		in := mirroredSite(t, "", 4*aDay, api.MeterUsage{Bucket: first, Job: "upload", MeterCounts: api.MeterCounts{Put: 4000}})
		in.Readings[0].StaleSince = now.Add(-age)
		in.Window = func(uuid.UUID) (from, to time.Time) { return now.Add(-4 * day), now }
		if v := Estimate(in).Volumes[0]; v.PutRequests != want || v.StoredBytes != 90<<30 {
			t.Errorf("after %s: %+v", age, v)
		}
	}
}

func TestOlderNodeAloneRepeatsPutsInMirror(t *testing.T) {
	in := mirroredSite(t, "", aDay)
	in.Older, in.Readings = in.Readings[0].Volumes, nil
	in.Older[0].Requests.Put = 1000
	if m := Estimate(in).Mirrors[0]; m.PutRequests != 30000 {
		t.Errorf("%+v", m)
	}
}

func TestAdviceNeedsObservation(t *testing.T) {
	for seconds, want := range map[float64]int{360: 0, 3600: 1, 7200: 2} {
		in := mirroredSite(t, "cost: {storage_per_gib: 0, put_per_thousand: 100}", seconds,
			api.MeterUsage{Bucket: first, Job: "upload", MeterCounts: api.MeterCounts{Put: 6}},
			api.MeterUsage{Bucket: first, Job: "read", MeterCounts: api.MeterCounts{DownloadedBytes: 10 << 30}},
		)
		in.State.Schedules = []catalog.Schedule{{Name: "hourly", Volumes: []uuid.UUID{in.State.Volumes[0].ID}, Every: time.Hour}}
		if got := Estimate(in).Volumes[0].Advice; len(got) != want {
			t.Errorf("after %g s: %+v", seconds, got)
		}
	}
}

func TestBudgetedTotalIsTheFloor(t *testing.T) {
	got := Estimate(mirroredSite(t, "cost: {storage_per_gib: 0, monthly_budget: 1}", 3600,
		api.MeterUsage{Bucket: first, Job: "read", MeterCounts: api.MeterCounts{DownloadedBytes: 2 << 30}}))
	if text := fmt.Sprintf("%.2f of %.2f", got.BudgetedTotal, got.Total); text != "5.40 of 129.60" {
		t.Error(text)
	}
}

// The PUTs of working sets recur, but a longer recovery point would not save them.
func TestWarmingCausesNoAdvice(t *testing.T) {
	v := catalog.Volume{ID: uuid.New(), Name: "db"}
	for job, advice := range map[string]int{"upload": 1, "warm": 0} {
		got := Estimate(Input{Config: configure(t, ""), State: &catalog.State{Volumes: []catalog.Volume{v}}, Readings: []Reading{{MeterReading: api.MeterReading{
			Volumes: []api.BucketTraffic{{UUID: v.ID.String(), Seconds: aDay, Writes: 1, Storage: stored(api.VolumeStorage{})}},
			Recent:  []api.MeterUsage{{Job: job, Volume: v.ID.String(), Seconds: aDay, MeterCounts: api.MeterCounts{Put: 1000}}},
		}}}}).Volumes[0]
		if got.PutRequests != 30000 || len(got.Advice) != advice {
			t.Errorf("%s: %+v", job, got)
		}
	}
}
