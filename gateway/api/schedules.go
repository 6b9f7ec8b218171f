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
	Volumes       []string `json:"volumes"`        // several form a group; an Export has their UUIDs
	EverySeconds  float64  `json:"every_seconds"`  // 0: the shortest tier's period, or else a day
	OffsetSeconds float64  `json:"offset_seconds"` // from the start of each interval, in UTC
	Keep          int      `json:"keep"`           // the latest snapshots; may be 0 if a tier is set

	// Each tier keeps the first snapshot of that many periods. The fields from here on make the
	// schedule follow a calendar. They exclude OffsetSeconds, and need format level 4.
	KeepHourly  int    `json:"keep_hourly,omitempty"`
	KeepDaily   int    `json:"keep_daily,omitempty"`
	KeepWeekly  int    `json:"keep_weekly,omitempty"`
	KeepMonthly int    `json:"keep_monthly,omitempty"`
	KeepYearly  int    `json:"keep_yearly,omitempty"`
	At          string `json:"at,omitempty"`        // local time at which days begin, as HH:MM; default 00:00
	TimeZone    string `json:"time_zone,omitempty"` // IANA name; default UTC

	// Select replaces Volumes, which must then be empty in a request, and lists the present matches in
	// a reply. Each volume's snapshots are taken separately. It needs format level 5.
	Select *VolumeSelection `json:"select,omitempty"`
	// HistorySeconds is the least history that the selected volumes keep.
	HistorySeconds float64 `json:"history_seconds,omitempty"`
}

// Schedule describes a schedule.
type Schedule struct {
	ScheduleSpec
	Next time.Time `json:"next"`
	// Error is set once the schedule has failed for 30 s, until it succeeds.
	Error string `json:"error,omitempty"`
	// WouldDelete lists, after a dry run, the existing snapshots that it would not keep, as VOLUME@SNAPSHOT.
	WouldDelete []string `json:"would_delete,omitempty"`

	// Only CreateSchedule sets the next two.

	// Replaced is the schedule of the same name that was replaced, or would be.
	Replaced *ScheduleSpec `json:"replaced,omitempty"`
	// Expired counts the existing snapshots that the schedule does not keep. It omits volumes whose owner did not answer.
	Expired int `json:"expired,omitempty"`
}

// CreateSchedule asks for a schedule.
type CreateSchedule struct {
	ScheduleSpec
	Replace bool `json:"replace,omitempty"` // one of the same name
	DryRun  bool `json:"dry_run,omitempty"` // change nothing, and set WouldDelete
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
