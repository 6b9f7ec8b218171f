package api

import (
	"context"
	"net/http"
	"time"
)

// JobService is the optional part of a Service that lists background jobs.
type JobService interface {
	// Jobs lists the jobs of all nodes.
	Jobs(ctx context.Context) (Gathered[Job], error)
	// NodeJobs lists the jobs of this node.
	NodeJobs(ctx context.Context) ([]Job, error)
}

// JobState says how a background job is doing.
type JobState string

// The states of a job, from best to worst.
const (
	JobIdle     JobState = "idle"
	JobRunning  JobState = "running"
	JobWaiting  JobState = "waiting"  // for the end of an outage, or of another problem
	JobRetrying JobState = "retrying" // it has failed, but not for long
	JobFailing  JobState = "failing"  // it keeps failing, or its run is overdue; a problem is open
)

// Job is recurring background work of one node. Its subject is a volume, a bucket, a mirror or,
// without any of them, the node. Its history begins when the node starts or takes the subject over.
type Job struct {
	Name       string   `json:"name"`
	Purpose    string   `json:"purpose"` // completes the sentence "The job ..."
	Node       string   `json:"node"`    // ID
	Volume     string   `json:"volume,omitempty"`
	VolumeUUID string   `json:"volume_uuid,omitempty"`
	Trashed    bool     `json:"trashed,omitempty"` // that volume is in the trash
	Bucket     string   `json:"bucket,omitempty"`  // URL
	Mirror     string   `json:"mirror,omitempty"`
	Schedule   string   `json:"schedule,omitempty"`
	State      JobState `json:"state"`

	PeriodSeconds float64   `json:"period_seconds,omitempty"` // absent if it runs only when it has work
	RunningSince  time.Time `json:"running_since,omitzero"`
	NextRun       time.Time `json:"next_run,omitzero"` // at the earliest
	LastSuccess   time.Time `json:"last_success,omitzero"`
	FailingSince  time.Time `json:"failing_since,omitzero"` // the first failure after the last success
	Error         string    `json:"error,omitempty"`
}

// Jobs implements JobService.
func (c *Client) Jobs(ctx context.Context) (Gathered[Job], error) {
	return call[Gathered[Job]](ctx, c, http.MethodGet, "/v1/jobs", nil)
}

// NodeJobs implements JobService.
func (c *Client) NodeJobs(ctx context.Context) ([]Job, error) {
	return call[[]Job](ctx, c, http.MethodGet, "/v1/node/jobs", nil)
}
