package report

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/gateway/api"
)

var (
	descLive        = desc("volume_live_bytes", "Current data in a volume's own objects, before compression.", "volume")
	descStored      = desc("volume_stored_bytes", "Size of a volume's objects, without noncurrent versions.", "volume")
	descReclaimable = desc("volume_reclaimable_bytes", "Stored garbage.", "volume")
	descHeld        = desc("volume_pinned_bytes", "Bytes stored only for snapshots and clones.", "volume")
	descRetained    = desc("volume_retained_bytes", "Garbage that the bucket's retention holds back.", "volume")
	descWaiting     = desc("volume_collection_waiting", "1 while garbage collection is held up.", "volume")
	descScrubbed    = desc("volume_scrub_timestamp_seconds", "When this node last finished a scrub pass.", "volume")
	descUploaded    = desc("volume_uploaded_bytes_total", "Bytes uploaded, including relocated data and checkpoints.", "volume")
	descRelocated   = desc("volume_relocated_bytes_total", "Bytes uploaded by compaction.", "volume")
	descCheckpoints = desc("volume_checkpoint_bytes_total", "Bytes uploaded as checkpoints.", "volume")
	descDeleted     = desc("volume_deleted_bytes_total", "Bytes deleted by garbage collection.", "volume")
	descDownloaded  = desc("volume_downloaded_bytes_total", "Bytes that this node has downloaded from the bucket.", "volume")
	descRequests    = desc("volume_object_requests_total", "This node's requests to the bucket.", "volume", "op")
)

// collectStorage reports a volume's use of its bucket. Only the owner knows the sizes.
func collectStorage(out chan<- prometheus.Metric, name string, s *api.VolumeStorage, owner bool) {
	send := func(kind prometheus.ValueType, values map[*prometheus.Desc]int64) {
		for d, value := range values {
			out <- prometheus.MustNewConstMetric(d, kind, float64(value), name)
		}
	}
	send(prometheus.CounterValue, map[*prometheus.Desc]int64{
		descUploaded: s.UploadedBytes, descRelocated: s.RelocatedBytes, descCheckpoints: s.CheckpointBytes, descDeleted: s.DeletedBytes,
		descDownloaded: s.DownloadedBytes,
	})
	r := s.Requests
	for op, n := range map[string]int64{"get": r.Get, "put": r.Put, "head": r.Head, "list": r.List, "delete": r.Delete} {
		out <- prometheus.MustNewConstMetric(descRequests, prometheus.CounterValue, float64(n), name, op)
	}
	if !owner {
		return
	}
	out <- prometheus.MustNewConstMetric(descWaiting, prometheus.GaugeValue, boolean(s.Waiting != ""), name)
	if !s.Scrubbed.IsZero() {
		out <- prometheus.MustNewConstMetric(descScrubbed, prometheus.GaugeValue, float64(s.Scrubbed.Unix()), name)
	}
	if !s.Measured.IsZero() {
		send(prometheus.GaugeValue, map[*prometheus.Desc]int64{
			descLive: s.LiveBytes, descStored: s.StoredBytes, descReclaimable: s.ReclaimableBytes, descHeld: s.PinnedBytes, descRetained: s.RetainedBytes,
		})
	}
}
