package report

import (
	"runtime"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// collector reads the state of a node when it is asked to.
type collector struct{ *Service }

// Collector returns the metrics of a node.
func (a *Service) Collector() prometheus.Collector {
	return scrape.NewSource(descs, collector{a}.collect)
}

// descs lists every metric that desc has declared.
var descs []*scrape.Family

func desc(name, help string, labels ...string) *scrape.Family {
	d := scrape.NewFamily("isergate_"+name, help, labels...)
	descs = append(descs, d)
	return d
}

var (
	descBuild       = desc("build_info", "Version of the program; always 1.", "version", "goversion")
	descUp          = desc("serving", "1 while the node accepts commands.")
	descUpgrade     = desc("upgrade_pending", "1 until the upgrade is finalized; features that need a new format wait for that.")
	descBucketUp    = desc("object_store_up", "1 while the configured bucket and every bucket that holds volumes are reachable and not full, and destage is not stalled.")
	descEachBucket  = desc("bucket_up", "1 while a bucket is reachable from this node.", "bucket")
	descBucketFull  = desc("bucket_full", "1 while a bucket's store refuses this node's uploads for lack of space or quota.", "bucket")
	descBucketSlow  = desc("bucket_throttled", "1 while a bucket's store keeps throttling this node's requests.", "bucket")
	descWatermark   = desc("volume_watermark_sequence", "LSN below which every write has reached a stage.", "volume", "stage")
	descObjectAge   = desc("object_watermark_age_seconds", "Age of the oldest acknowledged write that is not in the bucket; 0 when all are.", "volume")
	descMet         = desc("volume_contract_met", "1 while the volume's durability is met.", "volume")
	descDamaged     = desc("volume_bucket_damaged", "1 while an object that the volume needs is known to be missing or corrupt.", "volume")
	descKeyMissing  = desc("volume_key_missing", "1 while this node lacks the master key of a volume.", "volume")
	descState       = desc("volume_state", "1 for the state that a volume is in, 0 for the others.", "volume", "state")
	descSize        = desc("volume_size_bytes", "Size of a volume.", "volume")
	descObject      = desc("volume_object_bytes", "Bytes in the bucket that a volume refers to.", "volume")
	descDirty       = desc("cache_dirty_bytes", "Bytes acknowledged and not in the bucket.", "volume")
	descDirtyLimit  = desc("cache_dirty_limit_bytes", "Dirty budget.", "volume")
	descSlowed      = desc("volume_writers_slowed", "1 while writes are throttled because the dirty budget is nearly exhausted.", "volume")
	descWriteRate   = desc("volume_write_bytes_per_second", "Rate at which writes add dirty data, averaged over recent minutes; absent if unknown.", "volume")
	descDrainRate   = desc("volume_destage_bytes_per_second", "Rate at which dirty data is destaged, averaged over recent minutes; absent if unknown.", "volume")
	descFullIn      = desc("volume_budget_full_seconds", "Estimated time until the dirty budget is full; absent if never or unknown.", "volume")
	descDrainedIn   = desc("volume_drained_seconds", "Estimated time until all dirty data is uploaded; absent if never or unknown.", "volume")
	descLimit       = desc("destage_limit_bytes_per_second", "Current destage rate limit for all volumes together; 0 means unlimited.")
	descResident    = desc("volume_cache_resident_bytes", "Space that a volume takes in this node's read cache.", "volume")
	descHits        = desc("volume_cache_hit_bytes_total", "Bytes of destaged data read from the cache.", "volume")
	descMisses      = desc("volume_cache_miss_bytes_total", "Bytes read that had to come from the bucket.", "volume")
	descPinned      = desc("volume_cache_pinned", "For a pinned volume: 1 while this node has room for it, else 0.", "volume")
	descThrottled   = desc("volume_throttled_seconds_total", "Time for which IOPS or bandwidth limits kept commands waiting.", "volume")
	descSnapshots   = desc("volume_snapshots", "Snapshots of a volume, reported by its owner.", "volume")
	descProvedAt    = desc("volume_last_restorable_timestamp_seconds", "When a recovery check last proved a volume restorable; absent if none has. The mirror is empty for its own bucket.", "volume", "mirror")
	descSnapshotAt  = desc("volume_last_snapshot_timestamp_seconds", "When the newest snapshot was taken; absent if there is none.", "volume")
	descSchedule    = desc("snapshot_schedule_failing", "1 while a schedule that this node runs cannot take or delete snapshots.", "schedule")
	descPoint       = desc("volume_recovery_point_seconds", "How old a volume's dirty data may get.", "volume")
	descMissed      = desc("volume_recovery_point_missed", "1 while dirty data is older than the recovery point allows.", "volume")
	descPointMisses = desc("volume_recovery_point_misses_total", "Times that the recovery point was missed.", "volume")
	descEpoch       = desc("volume_epoch", "Ownership epoch of a volume.", "volume")
	descGeneration  = desc("volume_generation", "Generation of a volume; increases when acknowledged writes are lost.", "volume")
)

var volumeStates = []string{
	string(cache.StateOpening), string(cache.StateAvailable), string(cache.StateDegraded), string(cache.StateStandby), string(cache.StateFenced),
	string(cache.StateFailed), string(cache.StateClosed), string(cache.StateLocked), volume.StateDeleting, volume.StateImporting,
}

func (a collector) collect(out *scrape.Sink) {
	a.collectHealth(out)
	a.collectStandby(out)
	a.collectCost(out)
	a.collectJobs(out)
	out.Gauge(descBuild, 1, a.opt.Version, runtime.Version())
	status := api.Status{State: api.Serving}
	a.opt.Fleet.Describe(&status)
	out.Gauge(descUp, boolean(a.opt.Frontend.Accepting() && status.State == api.Serving))
	state, allUp := a.opt.Catalog.State(), true
	for _, b := range a.opt.Buckets.WithThrottling(a.opt.Buckets.InUse(state)) {
		out.Gauge(descEachBucket, boolean(b.Since == nil), b.URL)
		out.Gauge(descBucketFull, boolean(b.FullSince != nil), b.URL)
		out.Gauge(descBucketSlow, boolean(b.ThrottledSince != nil), b.URL)
		allUp = allUp && b.Since == nil && b.FullSince == nil
	}
	for _, v := range a.opt.Volumes.All() {
		if engine := v.Engine(); engine != nil && engine.DestageStalled() {
			allUp = false
		}
	}
	for name, failing := range a.opt.Scheduler.Failing() {
		out.Gauge(descSchedule, boolean(failing), name)
	}
	a.collectMirrors(out)
	out.Gauge(descUpgrade, boolean(state.UpgradePending()))
	out.Gauge(descBucketUp, boolean(allUp))
	out.Gauge(descLimit, float64(a.destageLimit().BytesPerSecond))
	for _, v := range a.opt.Volumes.All() {
		s := v.Describe(&state)
		out.Gauge(descWatermark, float64(s.Watermarks.Acked.LSN), s.Name, "acked")
		out.Gauge(descWatermark, float64(s.Watermarks.Local.LSN), s.Name, "local")
		out.Gauge(descWatermark, float64(s.Watermarks.Quorum.LSN), s.Name, "quorum")
		out.Gauge(descWatermark, float64(s.Watermarks.Object.LSN), s.Name, "object")
		out.Counter(descThrottled, s.ThrottledSeconds, s.Name)
		age := 0.0
		if s.OldestDirty != nil {
			age = max(0, time.Since(*s.OldestDirty).Seconds())
		}
		out.Gauge(descObjectAge, age, s.Name)
		collectVolumeMirrors(out, &s)
		if v.Copy.Assigned() {
			out.Gauge(descMet, boolean(s.ContractMet), s.Name)
			out.Gauge(descDamaged, boolean(s.BucketDamage != ""), s.Name)
			out.Gauge(descPoint, s.RecoveryPoint.Seconds, s.Name)
			out.Gauge(descMissed, boolean(s.RecoveryPoint.MissedSince != nil), s.Name)
			out.Counter(descPointMisses, float64(s.RecoveryPoint.Misses), s.Name)
			collectHistory(out, &s)
			collectWaits(out, s.Name, v.Engine())
			for _, c := range s.Recovery {
				if !c.Proved.IsZero() {
					out.Gauge(descProvedAt, float64(c.Proved.Unix()), s.Name, c.Mirror)
				}
			}
			out.Gauge(descSnapshots, float64(s.Snapshots.Count), s.Name)
			if at := s.Snapshots.LatestTime; at != nil {
				out.Gauge(descSnapshotAt, float64(at.Unix()), s.Name)
			}
		}
		for _, state := range volumeStates {
			out.Gauge(descState, boolean(s.State == state), s.Name, state)
		}
		out.Gauge(descKeyMissing, boolean(s.Encoding.KeyMissing), s.Name)
		out.Gauge(descSize, float64(s.SizeBytes), s.Name)
		out.Gauge(descObject, float64(s.ObjectBytes), s.Name)
		out.Gauge(descDirty, float64(s.DirtyBytes), s.Name)
		out.Gauge(descDirtyLimit, float64(s.DirtyBudgetBytes), s.Name)
		out.Gauge(descSlowed, boolean(s.WritersSlowed), s.Name)
		for d, value := range map[*scrape.Family]*float64{
			descWriteRate: s.Forecast.WriteBytesPerSecond, descDrainRate: s.Forecast.DestageBytesPerSecond,
			descFullIn: s.Forecast.FullInSeconds, descDrainedIn: s.Forecast.DrainedInSeconds,
		} {
			if value != nil {
				out.Gauge(d, *value, s.Name)
			}
		}
		out.Gauge(descResident, float64(s.Cache.ResidentBytes), s.Name)
		out.Counter(descHits, float64(s.Cache.HitBytes), s.Name)
		out.Counter(descMisses, float64(s.Cache.MissBytes), s.Name)
		if engine := v.Engine(); engine != nil && v.Entry().WantsPin() {
			out.Gauge(descPinned, boolean(engine.CacheStatus().Pinned && s.Cache.PinError == ""), s.Name)
		}
		collectStorage(out, s.Name, &s.Storage, v.Copy.Assigned())
		out.Gauge(descEpoch, float64(s.Epoch), s.Name)
		out.Gauge(descGeneration, float64(s.Generation), s.Name)
	}
}

func boolean(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
