package api

// Load averages the reads and writes that succeeded at a volume's owner in the last 15 seconds.
type Load struct {
	ReadIOPS            float32 `json:"read_iops"`
	WriteIOPS           float32 `json:"write_iops"`
	ReadBytesPerSecond  float32 `json:"read_bytes_per_second"`
	WriteBytesPerSecond float32 `json:"write_bytes_per_second"`
	LatencySeconds      float32 `json:"latency_seconds"` // the mean of reads and writes together

	// These divide the reads of uploaded data into read cache hits and misses.
	HitBytesPerSecond  float32 `json:"hit_bytes_per_second,omitempty"`
	MissBytesPerSecond float32 `json:"miss_bytes_per_second,omitempty"`
}

// HostLoad averages the commands with data that a host has sent in the last 15 seconds, whether they
// succeeded or not. Sessions that have ended, and those at nodes of an older release, are left out.
type HostLoad struct {
	ReadIOPS            float32 `json:"read_iops"`
	WriteIOPS           float32 `json:"write_iops"`
	ReadBytesPerSecond  float32 `json:"read_bytes_per_second"`
	WriteBytesPerSecond float32 `json:"write_bytes_per_second"`
}

// Plus returns the sum of two loads.
func (l HostLoad) Plus(m HostLoad) HostLoad {
	return HostLoad{
		l.ReadIOPS + m.ReadIOPS, l.WriteIOPS + m.WriteIOPS,
		l.ReadBytesPerSecond + m.ReadBytesPerSecond, l.WriteBytesPerSecond + m.WriteBytesPerSecond,
	}
}
