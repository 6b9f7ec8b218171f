package volume

import (
	"github.com/isergate/isergate/gateway/api"
)

// Storage describes the volume's use of its bucket, without any request to it.
func (v *Volume) Storage() api.VolumeStorage {
	engine := v.Engine()
	if engine == nil {
		return api.VolumeStorage{}
	}
	u := engine.BucketUsage()
	return api.VolumeStorage{
		Measured: u.MeasuredAt.UTC(), LiveBytes: u.LiveBytes, StoredBytes: u.StoredBytes, ReclaimableBytes: u.ReclaimableBytes,
		PinnedBytes: u.PinnedBytes, PinnedGarbageBytes: u.PinnedGarbageBytes, HistoryBytes: u.HistoryBytes, RetainedBytes: u.RetainedBytes, Waiting: u.Waiting,
		Retention: v.set.opt.Buckets.DescribeRetention(v.Entry().Bucket), Scrubbed: engine.Scrubbed().UTC(),
		UploadedBytes: u.UploadedBytes, RelocatedBytes: u.RelocatedBytes, CheckpointBytes: u.CheckpointBytes,
		DeletedBytes: u.DeletedBytes, DownloadedBytes: u.DownloadedBytes, Requests: api.RequestCounts(u.Requests),
		DefragmentedBytes: u.DefragmentedBytes,
	}
}
