package gateway

import (
	"runtime"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/meta"
)

// collector reads the state of a node when it is asked to.
type collector struct{ n *Node }

func desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("isergate_"+name, help, labels, nil)
}

var (
	descBuild      = desc("build_info", "Version of the program; always 1.", "version", "goversion")
	descUp         = desc("serving", "1 while the node takes commands.")
	descBucketUp   = desc("object_store_up", "1 while the configured bucket and every bucket that holds volumes are reachable.")
	descEachBucket = desc("bucket_up", "1 while a bucket is reachable from this node.", "bucket")
	descExpiry     = desc("cluster_certificate_expiry_timestamp_seconds", "When this node's cluster certificate expires, in Unix time.")
	descWatermark  = desc("volume_watermark_sequence", "LSN below which every write has reached a stage.", "volume", "stage")
	descObjectAge  = desc("object_watermark_age_seconds", "Age of the oldest acknowledged write that is not in the bucket; 0 when all are.", "volume")
	descMet        = desc("volume_contract_met", "1 while the persistence contract holds.", "volume")
	descDamaged    = desc("volume_bucket_damaged", "1 while an object that the volume needs is known to be missing or corrupt.", "volume")
	descState      = desc("volume_state", "1 for the state that a volume is in, 0 for the others.", "volume", "state")
	descSize       = desc("volume_size_bytes", "Size of a volume.", "volume")
	descObject     = desc("volume_object_bytes", "Bytes in the bucket that a volume refers to.", "volume")
	descDirty      = desc("cache_dirty_bytes", "Bytes acknowledged and not in the bucket.", "volume")
	descDirtyLimit = desc("cache_dirty_limit_bytes", "Dirty budget.", "volume")
	descSlowed     = desc("volume_writers_slowed", "1 while writers are slowed because the dirty budget is nearly used up.", "volume")
	descWriteRate  = desc("volume_write_bytes_per_second", "What writers add to what is dirty, on average over the last minutes; not there while it is unknown.", "volume")
	descDrainRate  = desc("volume_destage_bytes_per_second", "What destage takes away, on average over the last minutes; not there while it is unknown.", "volume")
	descFullIn     = desc("volume_budget_full_seconds", "Time until writers wait for room, at the rates of the last minutes; not there while that is never or unknown.", "volume")
	descDrainedIn  = desc("volume_drained_seconds", "Time until everything is in the bucket, at the rates of the last minutes; not there while that is never or unknown.", "volume")
	descLimit      = desc("destage_limit_bytes_per_second", "How fast all volumes together may be destaged now; 0 is no limit.")
	descEpoch      = desc("volume_epoch", "The owner's term on a volume.", "volume")
	descInSync     = desc("volume_copies_in_sync", "Nodes of a cluster that have everything of a volume that was acknowledged at quorum; its owner says so.", "volume")
	descWanted     = desc("volume_copies_wanted", "Nodes of a cluster that shall have a volume; its owner says so.", "volume")
	descLeader     = desc("cluster_has_leader", "1 while this node knows who leads its cluster.")
	descTerm       = desc("cluster_term", "Raft's term: it grows with each election.")
	descApplied    = desc("cluster_applied_index", "The newest entry of the cluster's log that this node has taken in.")
	descHeard      = desc("cluster_last_contact_seconds", "For how long this node has not heard of a majority of its cluster; not there if it has not since its start.")
	descNodes      = desc("cluster_nodes", "Nodes of the cluster, as this one knows them: up, joining, draining, or away.", "state")
	descGeneration = desc("volume_generation", "Lineage; it grows when acknowledged writes were lost.", "volume")
)

var volumeStates = []string{
	string(cache.StateOpening), string(cache.StateAvailable), string(cache.StateDegraded), string(cache.StateStandby), string(cache.StateFenced),
	string(cache.StateFailed), string(cache.StateClosed), stateDeleting,
}

// Describe implements prometheus.Collector.
func (c *collector) Describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{
		descBuild, descUp, descBucketUp, descEachBucket, descExpiry, descWatermark, descObjectAge, descMet, descDamaged, descState, descSize, descObject,
		descDirty, descDirtyLimit, descSlowed, descWriteRate, descDrainRate, descFullIn, descDrainedIn, descLimit, descEpoch, descGeneration,
		descInSync, descWanted, descLeader, descTerm, descApplied, descHeard, descNodes,
	} {
		out <- d
	}
}

// Collect implements prometheus.Collector.
func (c *collector) Collect(out chan<- prometheus.Metric) {
	gauge := func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	gauge(descBuild, 1, c.n.version, runtime.Version())
	if c.n.engine == nil || c.n.front == nil {
		gauge(descUp, 0)
		return
	}
	gauge(descUp, boolean(!c.n.stopping.Load() && !c.n.expelled()))
	state, allUp := c.n.catalog.State(), true
	for _, b := range c.n.buckets.inUse(state) {
		gauge(descEachBucket, boolean(b.Since == nil), b.URL)
		allUp = allUp && b.Since == nil
	}
	gauge(descBucketUp, boolean(allUp))
	gauge(descLimit, float64(c.n.destageRate()))
	if c.n.member != nil {
		c.cluster(gauge)
	}
	for _, v := range c.n.all() {
		s := c.n.describe(v, &state)
		for _, w := range []struct {
			stage string
			lsn   uint64
		}{
			{"acked", s.Watermarks.Acked.LSN}, {"local", s.Watermarks.Local.LSN},
			{"quorum", s.Watermarks.Quorum.LSN}, {"object", s.Watermarks.Object.LSN},
		} {
			gauge(descWatermark, float64(w.lsn), s.Name, w.stage)
		}
		age := 0.0
		if s.OldestDirty != nil {
			age = max(0, time.Since(*s.OldestDirty).Seconds())
		}
		gauge(descObjectAge, age, s.Name)
		if c.n.answersFor(v) {
			gauge(descMet, boolean(s.ContractMet), s.Name)
			gauge(descDamaged, boolean(s.BucketDamage != ""), s.Name)
		}
		for _, state := range volumeStates {
			gauge(descState, boolean(s.State == state), s.Name, state)
		}
		gauge(descSize, float64(s.SizeBytes), s.Name)
		gauge(descObject, float64(s.ObjectBytes), s.Name)
		gauge(descDirty, float64(s.DirtyBytes), s.Name)
		gauge(descDirtyLimit, float64(s.DirtyBudgetBytes), s.Name)
		gauge(descSlowed, boolean(s.WritersSlowed), s.Name)
		for _, m := range []struct {
			desc  *prometheus.Desc
			value *float64
		}{
			{descWriteRate, s.Forecast.WriteBytesPerSecond}, {descDrainRate, s.Forecast.DestageBytesPerSecond},
			{descFullIn, s.Forecast.FullInSeconds}, {descDrainedIn, s.Forecast.DrainedInSeconds},
		} {
			if m.value != nil {
				gauge(m.desc, *m.value, s.Name)
			}
		}
		gauge(descEpoch, float64(s.Epoch), s.Name)
		gauge(descGeneration, float64(s.Generation), s.Name)
	}
}

// cluster collects what is there in a cluster only.
func (c *collector) cluster(gauge func(d *prometheus.Desc, value float64, labels ...string)) {
	m := c.n.member
	status, s := m.Status(), m.State()
	gauge(descLeader, boolean(status.Leader != uuid.Nil))
	gauge(descExpiry, float64(status.CertificateExpiry.Unix()))
	gauge(descTerm, float64(s.Term))
	gauge(descApplied, float64(s.Index))
	if from := status.Lease.From; !from.IsZero() {
		gauge(descHeard, max(0, time.Since(from).Seconds()))
	}
	const away = "away"
	nodes := map[string]int{string(meta.Up): 0, string(meta.Joining): 0, string(meta.Draining): 0, away: 0}
	for _, x := range s.Nodes {
		switch l := s.Lease(x.ID); {
		case x.State == meta.Gone:
		case l == nil || l.Expired:
			nodes[away]++
		default:
			nodes[string(x.State)]++
		}
	}
	for state, count := range nodes {
		gauge(descNodes, float64(count), state)
	}
	for _, v := range s.Volumes {
		if config := s.Configuration(v.ID); config.Owner == m.ID() {
			gauge(descInSync, float64(len(config.InSync)), v.Name)
			gauge(descWanted, float64(copiesWanted(s, v)), v.Name)
		}
	}
}

func boolean(b bool) float64 {
	if b {
		return 1
	}
	return 0
}
