package volume

import (
	"fmt"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
)

// observeBucket tells the meter of the settings on which a volume's rates depend most.
func (v *Volume) observeBucket() {
	entry := v.Entry()
	conditions := fmt.Sprint(int(entry.Policy.Ack), int(entry.Policy.Flush), int64(entry.Policy.RecoveryPoint), entry.Trashed(), entry.Bucket)
	v.set.opt.Buckets.Meter.Observe(v.ID, entry.Created, conditions, entry.Importing())
}

// ObserveSite tells the meter of the site's role and mirrors.
func (s *Set) ObserveSite(state *catalog.State) {
	if state.Standby.Role == catalog.Following {
		s.opt.Buckets.Meter.ObserveStandby()
	}
	for _, m := range state.Mirrors {
		s.opt.Buckets.Meter.ObserveMirror(m.URL, m.Created)
	}
}

// BucketTraffic returns the figures of a volume that the meter does not have. It makes no request.
func (v *Volume) BucketTraffic(state *catalog.State) api.BucketTraffic {
	v.observeBucket()
	from, to := v.set.opt.Buckets.Meter.Window(v.ID)
	t := api.BucketTraffic{UUID: v.ID.String(), Seconds: to.Sub(from).Seconds()}
	inWindow := func(sinceListed int64) int64 {
		return int64(float64(sinceListed) * t.Seconds / max(1, time.Since(v.listed).Seconds()))
	}
	t.Writes = inWindow(v.traffic[opWrite].count.Load())
	engine := v.Engine()
	if engine == nil {
		return t
	}
	t.DeletedBytes = inWindow(engine.BucketUsage().DeletedBytes)
	if v.Copy.Assigned() {
		if t.Storage = new(v.Storage()); t.Storage.Measured.IsZero() {
			t.Storage.StoredBytes = guessStored(engine)
		}
		t.Snapshots, t.DataBytes = v.countSnapshots(engine, state), v.dataBytes()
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
