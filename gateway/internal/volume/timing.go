package volume

import (
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/internal/timing"
	"github.com/isergate/isergate/internal/latency"
)

// cacheUse has a volume's totals at the last step of the timings.
type cacheUse struct{ reads, hitBytes, missBytes int64 }

// ObserveOwned is timing.Sources.Volumes. One goroutine calls it.
func (s *Set) ObserveOwned(waiting map[uuid.UUID]bool) (owned []timing.Owned) {
	for _, v := range s.All() {
		o := timing.Owned{Volume: v.ID}
		if reads, engine := v.traffic[opRead].count.Load(), v.Engine(); reads != v.observed.reads && engine != nil {
			now, was := engine.CacheStatus(), v.observed
			o.HitBytes, o.MissBytes = max(0, now.HitBytes-was.hitBytes), max(0, now.MissBytes-was.missBytes) // a reopened volume counts from 0
			v.observed = cacheUse{reads, now.HitBytes, now.MissBytes}
		}
		if waiting[v.ID] && v.Copy.Assigned() {
			o.Reads, o.Writes = v.obstacles()
		}
		if o != (timing.Owned{Volume: v.ID}) {
			owned = append(owned, o)
		}
	}
	return owned
}

// obstacles says what reads and other commands are waiting for. A command passes the rate limit, the
// journal, the replicas and the bucket in that order, and a later stage also waits for the earlier ones.
func (v *Volume) obstacles() (reads, writes timing.Obstacle) {
	engine := v.Engine()
	if engine == nil || !v.Copy.Leased() || engine.Serving() != nil {
		return timing.Obstacle{Cause: api.CauseNode}, timing.Obstacle{Cause: api.CauseNode}
	}
	o := engine.Obstacles(timing.Step)
	return readObstacle(o, v.Unit.Throttling()), writeObstacle(o, v.Unit.Throttling())
}

func readObstacle(o cache.Obstacles, throttling bool) timing.Obstacle {
	if o.Download {
		return timing.Obstacle{Cause: api.CauseS3, Advancing: o.Downloading}
	}
	return writeObstacle(cache.Obstacles{Journal: o.Journal, Replicas: o.Replicas}, throttling)
}

func writeObstacle(o cache.Obstacles, throttling bool) timing.Obstacle {
	switch {
	case o.Journal:
		return timing.Obstacle{Cause: api.CauseJournal}
	case o.Replicas:
		return timing.Obstacle{Cause: api.CauseReplication}
	case o.Upload:
		return timing.Obstacle{Cause: api.CauseS3, Advancing: o.Uploading}
	case o.Room:
		return timing.Obstacle{Cause: api.CauseBackpressure, Advancing: o.Uploading}
	case throttling:
		return timing.Obstacle{Cause: api.CauseLimit, Advancing: true}
	}
	return timing.Obstacle{Cause: api.CauseOther}
}

// load has the owner's rates, which include imports and exports, and the latency that hosts see.
func (v *Volume) load() api.Load {
	l, hosts := v.history.load(), v.set.opt.Timings.VolumeLoad(v.ID)
	if hosts.P99LatencySeconds > 0 || hosts.WaitSeconds > 0 {
		l.LatencySeconds, l.P99LatencySeconds = hosts.LatencySeconds, hosts.P99LatencySeconds
		l.WaitingCommands, l.WaitSeconds = hosts.WaitingCommands, hosts.WaitSeconds
	}
	return l
}

// minPeak is the duration from which one command sets the peak latency of the charts. The mean would
// dilute it.
const minPeak = 2 * time.Second

// addHostTimes raises the times in a step of the history to what hosts have seen. Their figures lag a
// little, so they stand for no more commands than they cover.
func addHostTimes(step *charts.Values, hosts timing.Recent) {
	for kind, field := range [...]struct{ count, time int }{latency.Read: {charts.ReadCount, charts.ReadTime}, latency.Write: {charts.WriteCount, charts.WriteTime}} {
		if count, seen := step[field.count], float32(hosts.Count[kind]); count > 0 && seen > 0 {
			step[field.time] += min(count, seen) * max(0, float32(hosts.Time[kind])/seen-step[field.time]/count)
		}
	}
	if hosts.Longest >= minPeak {
		step[charts.PeakLatency] = float32(hosts.Longest)
	}
}
