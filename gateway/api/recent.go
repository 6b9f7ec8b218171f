package api

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/url"
	"strconv"
)

// TimingService is implemented by a Service that times the commands of hosts.
type TimingService interface {
	// RecentCharts describes a volume, or the site if the name is empty. It trails the present by a step.
	RecentCharts(ctx context.Context, volume string) (RecentCharts, error)
	// Timings gives other nodes this node's steps after a sequence number. It waits for up to a minute
	// if there is none. The format is private to the nodes.
	Timings(ctx context.Context, after int64) (json.RawMessage, error)
}

// RecentCharts has the commands that hosts have sent to any node in the last five minutes.
type RecentCharts struct {
	StepSeconds int           `json:"step_seconds"`
	Points      []RecentPoint `json:"points"` // oldest first, from the start of this node's process on
	Load        Load          `json:"load"`   // the average of the newest points
}

// RecentPoint is one step of RecentCharts. Its latencies are as in Load.
type RecentPoint struct {
	Sample
	LatencySeconds     *float32 `json:"latency_seconds"` // of reads and writes together
	P99LatencySeconds  *float32 `json:"p99_latency_seconds"`
	LongestWaitSeconds float32  `json:"longest_wait_seconds"` // of one command, or of a host that repeats its commands
}

func getRecentCharts(s TimingService, c request, _ none) (RecentCharts, error) {
	return s.RecentCharts(c.ctx, c.args[0])
}

func getTimings(s TimingService, c request, _ none) (json.RawMessage, error) {
	after, err := strconv.ParseInt(c.args[0], 10, 64)
	if err != nil {
		return nil, Errorf(CodeInvalid, "invalid sequence number %q: use a whole number", c.args[0])
	}
	return s.Timings(c.ctx, after)
}

// RecentCharts implements TimingService.
func (c *Client) RecentCharts(ctx context.Context, volume string) (RecentCharts, error) {
	return call[RecentCharts](ctx, c, http.MethodGet, "/v1/charts/recent?volume="+url.QueryEscape(volume), nil)
}

// Timings implements TimingService.
func (c *Client) Timings(ctx context.Context, after int64) (json.RawMessage, error) {
	return call[json.RawMessage](ctx, c, http.MethodGet, fmt.Sprintf("/v1/timings?after=%d", after), nil)
}
