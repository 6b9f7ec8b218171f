package api

// Load averages the reads and writes that succeeded at a volume's owner in the last 15 seconds.
type Load struct {
	ReadIOPS            float32 `json:"read_iops"`
	WriteIOPS           float32 `json:"write_iops"`
	ReadBytesPerSecond  float32 `json:"read_bytes_per_second"`
	WriteBytesPerSecond float32 `json:"write_bytes_per_second"`
	LatencySeconds      float32 `json:"latency_seconds"` // the mean of reads and writes together
}
