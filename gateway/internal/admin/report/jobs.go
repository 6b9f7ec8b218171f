package report

import (
	"context"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/internal/jobs"
)

// jobsBeginWithin is the time after a node's start in which it adds the jobs of its buckets and mirrors.
const jobsBeginWithin = 20 * time.Second

// Jobs implements api.JobService.
func (a *Service) Jobs(ctx context.Context) (api.Gathered[api.Job], error) {
	own, err := a.NodeJobs(ctx)
	return fleet.Gather(fleet.EachNode(ctx, a.opt.Fleet, own, fleet.Node.NodeJobs), func(j *api.Job) (*string, time.Time) {
		return &j.Node, time.Time{}
	}), err
}

// NodeJobs implements api.JobService.
func (a *Service) NodeJobs(context.Context) ([]api.Job, error) {
	names, trashed := map[string]string{}, map[string]bool{}
	for _, v := range a.opt.Catalog.State().Volumes {
		names[v.ID.String()], trashed[v.ID.String()] = v.Name, v.Trashed()
	}
	all := []api.Job{}
	for _, s := range a.opt.Jobs.All() {
		of := s.Subject
		all = append(all, api.Job{
			Name: string(s.Name), Purpose: jobs.Kinds[s.Name].Purpose, Node: a.opt.Fleet.Self.String(), State: stateOf(s),
			Volume: names[of.Volume], VolumeUUID: of.Volume, Trashed: trashed[of.Volume], Bucket: of.Bucket, Mirror: of.Mirror, Schedule: of.Schedule,
			PeriodSeconds: s.Period.Seconds(), RunningSince: s.Started.UTC(), NextRun: s.Next.UTC(),
			LastSuccess: s.Succeeded.UTC(), FailingSince: s.Since.UTC(), Error: describeFailure(s.Err),
		})
	}
	return all, nil
}

func stateOf(s jobs.Status) api.JobState {
	switch {
	case s.Lasting:
		return api.JobFailing
	case s.Waiting:
		return api.JobWaiting
	case s.Err != nil:
		return api.JobRetrying
	case !s.Started.IsZero():
		return api.JobRunning
	}
	return api.JobIdle
}

// storeMessage matches a store's error: the request, its class and the status, then the store's own words.
var storeMessage = regexp.MustCompile(`(objectstore: [^:\n]*(?:: [^:\n]*){1,2}).*`)

// describeFailure leaves out the store's own words, which may quote a mirror's access key.
func describeFailure(err error) string {
	if err == nil {
		return ""
	}
	first, _, _ := strings.Cut(err.Error(), "\n")
	return storeMessage.ReplaceAllString(first, "$1")
}

// jobFaults returns the lasting failures of the jobs that have no problem of their own.
func (a *Service) jobFaults() (faults []api.Fault) {
	for _, s := range a.opt.Jobs.Failing() {
		if of := s.Subject; jobs.Kinds[s.Name].Problem == "" {
			faults = append(faults, api.Fault{
				Type: string(api.ProblemJobFailing), Job: string(s.Name), Volume: of.Volume, Bucket: of.Bucket, Mirror: of.Mirror,
				Since: s.Since.UTC(), Text: describeFailure(s.Err),
			})
		}
	}
	return faults
}

// undecidedJobs returns the open problems of jobs that have not shown yet whether they work here.
func (a *Service) undecidedJobs() (ids []string) {
	open := slices.DeleteFunc(a.opt.Health.Open(), func(id string) bool {
		for _, kind := range jobs.Kinds {
			if kind.Problem == id {
				return false
			}
		}
		return !strings.HasPrefix(id, string(api.ProblemJobFailing))
	})
	if len(open) == 0 {
		return nil
	}
	for _, s := range a.opt.Jobs.All() {
		if id := health.JobProblem(s.Name, s.Subject); s.Undecided() && slices.Contains(open, id) {
			if s.Subject.Volume != "" && s.Subject.Bucket == "" { // a followed volume is not listed, and counts under its bucket
				id += ":" + s.Subject.Volume
			}
			ids = append(ids, id)
		}
	}
	if time.Since(a.opt.Started) < jobsBeginWithin {
		ids = append(ids, slices.DeleteFunc(open, func(id string) bool { return !strings.HasPrefix(id, string(api.ProblemJobFailing)) })...)
	}
	return ids
}

var descJobsFailing = desc("jobs_failing", "Background jobs of a name that keep failing on this node.", "name")

func (a collector) collectJobs(out *scrape.Sink) {
	failing := map[jobs.Name]float64{}
	for _, s := range a.opt.Jobs.Failing() {
		failing[s.Name]++
	}
	for name := range jobs.Kinds {
		out.Gauge(descJobsFailing, failing[name], string(name))
	}
}
