package volume

import (
	"sync"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// The rates of a cost estimate cover the last day, which includes a pass of the scrub.
const (
	meterStep  = time.Hour
	meterSteps = 24
	// meterWarmUp is left out: the requests that open a volume or take it over do not recur.
	meterWarmUp = 15 * time.Second
)

// bucketMeter keeps hourly readings of a volume's bucket counters.
type bucketMeter struct {
	mu       sync.Mutex // guards what follows
	under    conditions
	warm     bool
	readings []reading // oldest first
}

// conditions are what the rates depend on most. The observation restarts when they change.
type conditions struct {
	engine  *cache.Volume // its counters begin at 0
	owned   bool
	policy  cache.Policy
	trashed bool // its rates no longer change, so one reading is enough
}

type reading struct {
	at time.Time
	api.BucketTraffic
}

// observe takes a reading if one is due, and returns the oldest.
func (m *bucketMeter) observe(now time.Time, c conditions, read func() api.BucketTraffic) reading {
	m.mu.Lock()
	defer m.mu.Unlock()
	if c != m.under {
		m.under, m.warm, m.readings = c, false, nil
	} else if !m.warm && len(m.readings) > 0 && now.Sub(m.readings[0].at) >= meterWarmUp {
		m.warm, m.readings = true, nil
	}
	if n := len(m.readings); n == 0 || !c.trashed && now.Sub(m.readings[n-1].at) >= meterStep {
		m.readings = append(m.readings[max(0, n+1-meterSteps):], reading{now, read()})
	}
	return m.readings[0]
}

func (v *Volume) observeBucket(now time.Time) reading {
	c := conditions{v.Engine(), v.Copy.Assigned(), v.Entry().Policy, v.Entry().Trashed()}
	return v.bucketMeter.observe(now, c, v.bucketCounters)
}

func (v *Volume) bucketCounters() api.BucketTraffic {
	engine := v.Engine()
	if engine == nil {
		return api.BucketTraffic{}
	}
	u := engine.BucketUsage()
	return api.BucketTraffic{
		Requests: api.RequestCounts(u.Requests), UploadedBytes: u.UploadedBytes, DownloadedBytes: u.DownloadedBytes, DeletedBytes: u.DeletedBytes,
		MissBytes: engine.CacheStatus().MissBytes, Writes: v.traffic[opWrite].count.Load(),
	}
}

// BucketTraffic returns this node's recent use of the volume's bucket, without any request to it.
func (v *Volume) BucketTraffic(state *catalog.State) api.BucketTraffic {
	now := time.Now()
	first, t := v.observeBucket(now), v.bucketCounters()
	t.UUID, t.Seconds = v.ID.String(), now.Sub(first.at).Seconds()
	for counter, before := range map[*int64]int64{
		&t.Requests.Get: first.Requests.Get, &t.Requests.Put: first.Requests.Put, &t.Requests.Head: first.Requests.Head,
		&t.Requests.List: first.Requests.List, &t.Requests.Delete: first.Requests.Delete,
		&t.UploadedBytes: first.UploadedBytes, &t.DownloadedBytes: first.DownloadedBytes, &t.DeletedBytes: first.DeletedBytes,
		&t.MissBytes: first.MissBytes, &t.Writes: first.Writes,
	} {
		*counter = max(0, *counter-before) // the volume may have been reopened just now
	}
	if engine := v.Engine(); engine != nil && v.Copy.Assigned() {
		if t.Storage = new(v.Storage()); t.Storage.Measured.IsZero() {
			t.Storage.StoredBytes = guessStored(engine)
		}
		t.Snapshots = v.countSnapshots(engine, state)
	}
	return t
}

// guessStored stands in for a measurement. The size of a clone's map includes inherited data, so a
// clone counts only what this node has uploaded.
func guessStored(engine *cache.Volume) int64 {
	if _, clone := engine.Origin(); clone {
		return engine.BucketUsage().UploadedBytes
	}
	return engine.Status().ObjectBytes
}

func (v *Volume) countSnapshots(engine *cache.Volume, state *catalog.State) (n api.SnapshotCounts) {
	scheduled := map[string]bool{}
	for _, x := range state.Schedules {
		if state.Covers(&x, v.Entry()) {
			scheduled[x.Name] = true
		}
	}
	for _, s := range engine.Snapshots() {
		switch {
		case s.Deleted:
			n.Deleted++
		case scheduled[s.Schedule]:
			n.Scheduled++
		default:
			n.Manual++
		}
	}
	return n
}
