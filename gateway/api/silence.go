package api

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// SilenceService is implemented by a Service that can pause its webhook. The argument problem is a
// problem ID, a code or SilenceAll. No such problem needs to be open.
type SilenceService interface {
	// Silences lists the silences in force, sorted by problem.
	Silences(ctx context.Context) ([]Silence, error)
	// SilenceProblem starts or replaces a silence.
	SilenceProblem(ctx context.Context, problem string, r SilenceProblem) (Silence, error)
	// EndSilence ends a silence early.
	EndSilence(ctx context.Context, problem string) error
}

// SilenceAll selects every problem.
const SilenceAll = "all"

// Silence keeps problems from the webhook for a time. Lists, verdicts and metrics still show them.
type Silence struct {
	Problem string    `json:"problem"` // an ID, a code or "all"
	Since   time.Time `json:"since"`
	Until   time.Time `json:"until"`
	Reason  string    `json:"reason,omitempty"`
}

// SilenceProblem describes a new silence.
type SilenceProblem struct {
	DurationSeconds float64 `json:"duration_seconds"` // at most 30 days
	Reason          string  `json:"reason,omitempty"`
}

// Silences implements SilenceService.
func (c *Client) Silences(ctx context.Context) ([]Silence, error) {
	return call[[]Silence](ctx, c, http.MethodGet, "/v1/silences", nil)
}

// SilenceProblem implements SilenceService.
func (c *Client) SilenceProblem(ctx context.Context, problem string, r SilenceProblem) (Silence, error) {
	return call[Silence](ctx, c, http.MethodPut, "/v1/silences/"+url.PathEscape(problem), r)
}

// EndSilence implements SilenceService.
func (c *Client) EndSilence(ctx context.Context, problem string) error {
	return only(call[none](ctx, c, http.MethodDelete, "/v1/silences/"+url.PathEscape(problem), nil))
}
