package api

import (
	"context"
	"net/http"
)

// HistoryService is implemented by a Service that samples the load of its volumes.
type HistoryService interface {
	// VolumeHistory covers the last hour. It starts again after a restart or a change of owner.
	VolumeHistory(ctx context.Context, name string) (History, error)
}

// History is the recent load of a volume.
type History struct {
	StepSeconds int      `json:"step_seconds"`
	Samples     []Sample `json:"samples"` // oldest first
	Waits       Waits    `json:"waits"`
}

// Sample averages the reads and writes that succeeded in one step. An average of nothing is null.
type Sample struct {
	Time                int64    `json:"time"` // of the step's end, in Unix seconds
	ReadIOPS            float32  `json:"read_iops"`
	WriteIOPS           float32  `json:"write_iops"`
	ReadBytesPerSecond  float32  `json:"read_bytes_per_second"`
	WriteBytesPerSecond float32  `json:"write_bytes_per_second"`
	ReadLatencySeconds  *float32 `json:"read_latency_seconds"`
	WriteLatencySeconds *float32 `json:"write_latency_seconds"`
	HitRatio            *float32 `json:"hit_ratio"` // of reads of destaged data
}

// Waits is the time that all commands together waited in the last WindowSeconds, by cause.
type Waits struct {
	WindowSeconds       int     `json:"window_seconds"`
	JournalSeconds      float32 `json:"journal_seconds"`
	ReplicationSeconds  float32 `json:"replication_seconds"` // beyond the wait for the journal
	S3Seconds           float32 `json:"s3_seconds"`
	BackpressureSeconds float32 `json:"backpressure_seconds"`
}

// VolumeHistory implements HistoryService.
func (c *Client) VolumeHistory(ctx context.Context, name string) (History, error) {
	return call[History](ctx, c, http.MethodGet, volumePath(name)+"/history", nil)
}
