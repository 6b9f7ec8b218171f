package api

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// ChartService is implemented by a Service that keeps 30 days of load, latency and space.
type ChartService interface {
	// Charts answers from this node's copy, which trails the present by about a minute.
	Charts(ctx context.Context, q ChartQuery) (Charts, error)
	// ChartFiles lists this node's chart files and their sizes, for other nodes to copy.
	ChartFiles(ctx context.Context) (map[string]int64, error)
	// ChartFile returns a part of such a file.
	ChartFile(ctx context.Context, name string, offset int64) ([]byte, error)
}

// ChartQuery selects a volume and a period.
type ChartQuery struct {
	Volume  string // empty: the whole site
	Seconds int64  // 0: a day
	End     int64  // in Unix seconds; 0: now
}

// Charts describes a period.
type Charts struct {
	Recording   bool         `json:"recording"`       // false until an upgrade is finalized
	Error       string       `json:"error,omitempty"` // why this node cannot write its charts
	StepSeconds int64        `json:"step_seconds"`
	Points      []ChartPoint `json:"points"` // oldest first, from the first record on
	SlowPeriods []SlowPeriod `json:"slow_periods"`
	Events      []Event      `json:"events"` // for a volume, also those of the site
	// GrowthBytesPerDay is absent if the stored size is known for less than an hour.
	GrowthBytesPerDay *float64 `json:"growth_bytes_per_day,omitempty"`
	// CacheEstimates is absent for a volume, because volumes share the cache, and without reads.
	CacheEstimates []CacheEstimate `json:"cache_estimates,omitempty"`
}

// ChartPoint is one step. Its waits are seconds per second: the mean number of waiting commands.
type ChartPoint struct {
	Sample
	PeakLatencySeconds *float32 `json:"peak_latency_seconds"` // the worst 5-second mean of a volume, or a command over 2 s
	JournalWait        float32  `json:"journal_wait"`
	ReplicationWait    float32  `json:"replication_wait"`
	S3Wait             float32  `json:"s3_wait"`
	BackpressureWait   float32  `json:"backpressure_wait"`
	LimitWait          float32  `json:"limit_wait"`  // the share of time in which a limit held commands back
	DirtyBytes         float32  `json:"dirty_bytes"` // the peak
	StoredBytes        *float32 `json:"stored_bytes"`
}

// SlowPeriod is a run of steps with unusual latency.
type SlowPeriod struct {
	Start              int64   `json:"start"` // in Unix seconds
	End                int64   `json:"end"`
	PeakLatencySeconds float32 `json:"peak_latency_seconds"`
	Node               string  `json:"node"`             // that served the peak
	Volume             string  `json:"volume,omitempty"` // that had the peak, in the site's charts
	Cause              string  `json:"cause"`            // journal, replication, s3, backpressure or other
	Share              float32 `json:"share"`            // of the extra latency that the cause explains
}

// CacheEstimate is the hit ratio if each node's read cache had Factor times its size.
type CacheEstimate struct {
	Factor   float64 `json:"factor"`
	HitRatio float64 `json:"hit_ratio"`
}

// chartNumber parses an optional query parameter.
func chartNumber(name, text string) (int64, error) {
	n, err := strconv.ParseUint(text, 10, 40)
	if err != nil && text != "" {
		return 0, Errorf(CodeInvalid, "invalid %s %q: use a whole number from 0 to 2^40", name, text)
	}
	return int64(n), nil
}

func getCharts(s ChartService, c request, _ none) (_ Charts, err error) {
	q := ChartQuery{Volume: c.args[0]}
	if q.Seconds, err = chartNumber("seconds", c.args[1]); err != nil {
		return Charts{}, err
	}
	if q.End, err = chartNumber("end", c.args[2]); err != nil {
		return Charts{}, err
	}
	return s.Charts(c.ctx, q)
}

func getChartFile(s ChartService, c request, _ none) ([]byte, error) {
	offset, err := chartNumber("offset", c.args[1])
	if err != nil {
		return nil, err
	}
	return s.ChartFile(c.ctx, c.args[0], offset)
}

// Charts implements ChartService.
func (c *Client) Charts(ctx context.Context, q ChartQuery) (Charts, error) {
	return call[Charts](ctx, c, http.MethodGet, fmt.Sprintf("/v1/charts?volume=%s&seconds=%d&end=%d", url.QueryEscape(q.Volume), q.Seconds, q.End), nil)
}

// ChartFiles implements ChartService.
func (c *Client) ChartFiles(ctx context.Context) (map[string]int64, error) {
	return call[map[string]int64](ctx, c, http.MethodGet, "/v1/charts/files", nil)
}

// ChartFile implements ChartService.
func (c *Client) ChartFile(ctx context.Context, name string, offset int64) ([]byte, error) {
	return call[[]byte](ctx, c, http.MethodGet, fmt.Sprintf("/v1/charts/files/%s?offset=%d", url.PathEscape(name), offset), nil)
}
