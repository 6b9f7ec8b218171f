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

// dataBytes estimates the read cache that all of the volume's data would take. It is the volume's
// size if the data that a clone inherits is not known.
func (v *Volume) dataBytes() int64 {
	var bytes int64
	for x, depth := v, 0; x != nil && depth < 8; depth++ {
		engine := x.Engine()
		if engine == nil {
			break
		}
		// The live bytes are as old as the last survey, and the objects may be compressed.
		bytes += max(engine.BucketUsage().LiveBytes, engine.Status().ObjectBytes)
		origin, clone := engine.Origin()
		if !clone {
			return min(bytes, v.size.Load())
		}
		x = v.set.Get(origin.Volume)
	}
	return v.size.Load()
}
