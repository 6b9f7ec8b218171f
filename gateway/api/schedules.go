package api

import (
	"context"
	"net/http"
	"net/url"
	"time"
)

// ScheduleService is implemented by a Service that takes snapshots periodically.
type ScheduleService interface {
	Schedules(ctx context.Context) ([]Schedule, error)
	CreateSchedule(ctx context.Context, r CreateSchedule) (Schedule, error)
	// DeleteSchedule keeps the snapshots that the schedule took.
	DeleteSchedule(ctx context.Context, name string) error
}

// ScheduleSpec says which snapshots a schedule takes and keeps.
type ScheduleSpec struct {
	Name          string   `json:"name"`
	Volumes       []string `json:"volumes"` // several form a group; an Export has their UUIDs
	EverySeconds  float64  `json:"every_seconds"`
	OffsetSeconds float64  `json:"offset_seconds"` // from the start of each interval, in UTC
	Keep          int      `json:"keep"`
}

// Schedule describes a schedule.
type Schedule struct {
	ScheduleSpec
	Next time.Time `json:"next"`
	// Error is set once the schedule has failed for 30 s, until it succeeds.
	Error string `json:"error,omitempty"`
}

// CreateSchedule asks for a schedule.
type CreateSchedule struct {
	ScheduleSpec
	Replace bool `json:"replace,omitempty"` // one of the same name
}

// Schedules implements ScheduleService.
func (c *Client) Schedules(ctx context.Context) ([]Schedule, error) {
	return call[[]Schedule](ctx, c, http.MethodGet, "/v1/schedules", nil)
}

// CreateSchedule implements ScheduleService.
func (c *Client) CreateSchedule(ctx context.Context, r CreateSchedule) (Schedule, error) {
	return call[Schedule](ctx, c, http.MethodPost, "/v1/schedules", r)
}

// DeleteSchedule implements ScheduleService.
func (c *Client) DeleteSchedule(ctx context.Context, name string) error {
	return only(call[none](ctx, c, http.MethodDelete, "/v1/schedules/"+url.PathEscape(name), nil))
}
