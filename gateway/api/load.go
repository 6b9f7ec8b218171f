package api

// Load averages the reads and writes that succeeded in the last 15 seconds. Its latencies run from a
// command's arrival at any node to its response. They include the commands that were answered with BUSY,
// and those that have been waiting for a second or more.
type Load struct {
	ReadIOPS            float32 `json:"read_iops"`
	WriteIOPS           float32 `json:"write_iops"`
	ReadBytesPerSecond  float32 `json:"read_bytes_per_second"`
	WriteBytesPerSecond float32 `json:"write_bytes_per_second"`
	LatencySeconds      float32 `json:"latency_seconds"` // the mean of reads and writes together

	// These divide the reads of uploaded data into read cache hits and misses.
	HitBytesPerSecond  float32 `json:"hit_bytes_per_second,omitempty"`
	MissBytesPerSecond float32 `json:"miss_bytes_per_second,omitempty"`

	P99LatencySeconds float32 `json:"p99_latency_seconds,omitempty"` // also of flushes and discards
	WaitingCommands   int     `json:"waiting_commands,omitempty"`
	// WaitSeconds is the longest present wait: of one command, or of a host that repeats its commands.
	WaitSeconds float32 `json:"wait_seconds,omitempty"`
}

// HostLoad averages the commands with data that a host has sent in the last 15 seconds, whether they
// succeeded or not. Sessions that have ended, and those at nodes of an older release, are left out.
type HostLoad struct {
	ReadIOPS            float32 `json:"read_iops"`
	WriteIOPS           float32 `json:"write_iops"`
	ReadBytesPerSecond  float32 `json:"read_bytes_per_second"`
	WriteBytesPerSecond float32 `json:"write_bytes_per_second"`

	// These are as in Load. A host has them, and a single session does not.
	LatencySeconds    float32 `json:"latency_seconds,omitempty"`
	P99LatencySeconds float32 `json:"p99_latency_seconds,omitempty"`
	WaitSeconds       float32 `json:"wait_seconds,omitempty"`
}

// Plus returns the sum of the rates of two loads.
func (l HostLoad) Plus(m HostLoad) HostLoad {
	return HostLoad{
		ReadIOPS: l.ReadIOPS + m.ReadIOPS, ReadBytesPerSecond: l.ReadBytesPerSecond + m.ReadBytesPerSecond,
		WriteIOPS: l.WriteIOPS + m.WriteIOPS, WriteBytesPerSecond: l.WriteBytesPerSecond + m.WriteBytesPerSecond,
	}
}
