package api

import (
	"context"
	"net/http"
	"time"
)

// TimelineService is implemented by a Service whose volumes can keep history. CloneVolume and
// RollbackVolume restore from it.
type TimelineService interface {
	// VolumeTimeline describes a volume's history. It lists the window's objects in the bucket.
	VolumeTimeline(ctx context.Context, name string) (Timeline, error)
}

// HistoryWindow is the period to whose states a volume can return. It is zero while history is off.
type HistoryWindow struct {
	Seconds float64   `json:"seconds"`        // how long states are kept
	Start   time.Time `json:"start,omitzero"` // absent until the first state is in the bucket
	End     time.Time `json:"end,omitzero"`   // the owner's clock now; in a bucket, the time of the last write
	// ClockStepped says that times in the window are out of order, or in the future.
	ClockStepped bool `json:"clock_stepped,omitempty"`
	// Gaps counts the known gaps, in a Volume. Timeline.Gaps lists them.
	Gaps int `json:"gaps,omitempty"`
	// NextSeconds replaces Seconds at NextAt, if that is given. The deletion delay has postponed it.
	NextSeconds float64   `json:"next_seconds,omitempty"`
	NextAt      time.Time `json:"next_at,omitzero"`
}

// Timeline describes a volume's history.
type Timeline struct {
	Volume string        `json:"volume"`
	Window HistoryWindow `json:"window"`
	// GranularitySeconds is the recovery point: a restore lacks at most that much before its time.
	GranularitySeconds float64 `json:"granularity_seconds"`

	// Gaps are the periods that the scrub or a verification has found damaged, oldest first.
	Gaps []HistoryGap `json:"gaps,omitempty"`

	LogObjects int64 `json:"log_objects"` // in the window, whether the volume still needs them or not
	LogBytes   int64 `json:"log_bytes"`
	// KeptBytes is what the bucket stores only for the history, as of Measured. Before the first
	// measurement it is LogBytes.
	KeptBytes   int64     `json:"kept_bytes"`
	Measured    time.Time `json:"measured,omitzero"`
	MonthlyCost float64   `json:"monthly_cost"` // of storing KeptBytes
	Currency    string    `json:"currency"`
	CostNote    string    `json:"cost_note,omitempty"` // why MonthlyCost may be wrong

	// Writes has the uploaded writes in consecutive intervals, oldest first.
	Writes          []WriteInterval `json:"writes"`
	IntervalSeconds float64         `json:"interval_seconds"`
	Sampled         bool            `json:"sampled,omitempty"` // Writes is estimated from some of the objects
}

// HistoryGap is a period of a history whose states need a damaged object.
type HistoryGap struct {
	From   time.Time `json:"from"`
	To     time.Time `json:"to,omitzero"` // absent while the gap lasts
	Reason string    `json:"reason"`
}

// WriteInterval is the data written in one interval of a Timeline, before compression.
type WriteInterval struct {
	Start time.Time `json:"start"`
	Bytes int64     `json:"bytes"`
}

// VolumeTimeline implements TimelineService.
func (c *Client) VolumeTimeline(ctx context.Context, name string) (Timeline, error) {
	return call[Timeline](ctx, c, http.MethodGet, volumePath(name)+"/timeline", nil)
}
