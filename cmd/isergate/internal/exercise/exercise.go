// Package exercise tests a running site on a scratch volume. It is an ordinary client: it uses only
// the admin API and the portals.
package exercise

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/doctor"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	commandTimeout = time.Minute      // for a SCSI command, and for a refusal to pass
	requestTimeout = 5 * time.Minute  // for a request that may move data
	overtime       = 30 * time.Minute // by which a slow site may exceed Options.Duration
)

// Options configure Run.
type Options struct {
	Duration time.Duration // of the I/O, which all paths share
	MaxBytes int64         // that are written to the volume
	// Machine holds the checks of this machine, with which the report begins. Those that the gateway
	// repeats with its own credentials are replaced.
	Machine []doctor.Finding
	Secrets []string          // are removed from the report
	OnStep  func(name string) // if set, is called before each step
}

type run struct {
	Options
	node   *api.Client
	report Report
	site   api.Overview

	scratch    scratch
	volume     api.Volume
	attachment api.Attachment
	disk       *disk
	working    *path // the last one that passed

	attempts []attempt
	routes   map[string]port // the adapter of this machine that reaches each portal
}

// Run exercises the site of a node. It cleans up even after ctx has ended.
func Run(ctx context.Context, node *api.Client, o Options) Report {
	r := &run{Options: o, node: node, routes: map[string]port{}}
	r.report = Report{Started: time.Now(), MaxBytes: o.MaxBytes, Checks: slices.Clone(o.Machine), Rates: []Rate{}, Adapters: []Adapter{}, Remains: []string{}}
	ctx, cancel := context.WithTimeout(ctx, o.Duration+overtime)
	defer cancel()
	if r.step(ctx, "access", "start the gateway, and use its socket or a token of role admin", r.checkAccess) {
		r.removeLeftovers(ctx)
		if r.probeBucket(ctx) {
			r.useScratchVolume(ctx)
		}
	}
	r.finish(ctx)
	return r.report
}

func (r *run) useScratchVolume(ctx context.Context) {
	var release func()
	r.scratch, release = newScratch(r.site.Time.Add(r.Duration + 2*overtime))
	defer release()
	r.report.Volume = r.scratch.name()
	defer r.step(context.WithoutCancel(ctx), "cleanup", cleanupRemedy, func(ctx context.Context) (string, error) { return r.remove(ctx, r.scratch) })

	if !r.step(ctx, "scratch volume", seeStatus, r.create) {
		return
	}
	before := r.survey(ctx)
	restorable := r.testNodes(ctx)
	r.reportAdapters(before, r.survey(ctx))
	if !restorable {
		return
	}
	for _, m := range r.volume.Mirrors {
		r.step(ctx, "mirror "+m.Name, `see "isergate mirror list"`, func(ctx context.Context) (string, error) { return r.checkMirror(ctx, m) })
	}
	if r.step(ctx, stepHostFencing, seeStatus, r.fenceHost) {
		r.step(ctx, stepRestore, `run "isergate recovery check", and read the logs of the gateway and the store`, r.restore)
	}
}

// notTested is the error of a step that cannot run here.
type notTested string

func (n notTested) Error() string { return string(n) }

// step runs f, records its outcome, and reports whether it passed.
func (r *run) step(ctx context.Context, name, remedy string, f func(context.Context) (string, error)) bool {
	if r.OnStep != nil && ctx.Err() == nil {
		r.OnStep(name)
	}
	detail, err := "", ctx.Err()
	if err == nil {
		detail, err = f(ctx)
	}
	switch {
	case err == nil:
		r.record(name, doctor.OK, detail, "")
	case errors.As(err, new(notTested)):
		r.record(name, NotTested, err.Error(), "")
	case ctx.Err() != nil:
		r.record(name, NotTested, endedEarly, "")
	default:
		r.record(name, doctor.Failed, err.Error(), remedy)
	}
	return err == nil
}

func (r *run) checkAccess(ctx context.Context) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, commandTimeout)
	defer cancel()
	who, err := r.node.WhoAmI(ctx)
	if err != nil {
		return "", err
	}
	if who.Role != api.RoleAdmin {
		return "", fmt.Errorf("the token has role %s, but the bucket probe and the restore need role admin", who.Role)
	}
	status, err := r.node.Status(ctx)
	if err != nil {
		return "", err
	}
	if r.report.Version = status.Version; status.State != api.Serving {
		return "", fmt.Errorf("the gateway is %s: %s", status.State, seeStatus)
	}
	r.site, err = r.node.Overview(ctx)
	return describeAccess(r.site.Nodes), err
}

// describeAccess only counts the nodes. One that is down fails its own step.
func describeAccess(nodes []api.NodeOverview) string {
	reachable := 0
	for _, n := range nodes {
		if n.Reachable {
			reachable++
		}
	}
	return fmt.Sprintf("role admin; %d of %s reachable", reachable, units.Count(len(nodes), "node"))
}

// probeBucket has the gateway probe its bucket, and reports whether a volume can be stored there.
func (r *run) probeBucket(ctx context.Context) (usable bool) {
	r.step(ctx, stepBucketFencing, "use a store that passes the probe and honours If-None-Match, also through any proxy", func(ctx context.Context) (string, error) {
		ctx, cancel := context.WithTimeout(ctx, commandTimeout)
		defer cancel()
		probe, err := r.node.ProbeBucket(ctx)
		if usable = api.CodeOf(err) == api.CodeNotFound; usable {
			return "", notTested("the gateway runs an older release, which cannot probe on request")
		} else if err != nil {
			return "", err
		}
		r.report.Checks = slices.DeleteFunc(r.report.Checks, func(f doctor.Finding) bool {
			return slices.Contains([]string{"bucket", "retention", "restore", "versions", "locks"}, f.Check)
		})
		var bucket api.BucketCheck
		for _, c := range probe.Checks {
			if r.record(c.Check, doctor.Result(c.Result), c.Detail, c.Remedy); c.Check == "bucket" {
				bucket = c
			}
		}
		usable = doctor.Result(bucket.Result) != doctor.Failed
		switch {
		case doctor.Result(bucket.Result) == doctor.OK:
			return "the store refused a second conditional write of one key", nil
		case !strings.Contains(bucket.Detail, "no conditional writes"): // the reply has no field for it
			return "", notTested("the bucket probe did not pass")
		case usable:
			return "", errors.New("the store has no conditional writes, so it cannot stop a former owner; bucket.single_writer accepts this risk")
		}
		return "", errors.New("the store has no conditional writes, so it cannot stop a former owner")
	})
	return usable
}

// change sends a request, and repeats it while the volume is between owners. An interruption does
// not cancel a request in flight, which might then take effect after the cleanup.
func change(ctx context.Context, request func(context.Context) error) error {
	sending, cancel := context.WithTimeout(api.Idempotent(context.WithoutCancel(ctx)), requestTimeout)
	defer cancel()
	return retry(ctx, func() error { return request(sending) }, func(err error) bool {
		return slices.Contains([]api.Reason{api.ReasonInProgress, api.ReasonTargetInUse, api.ReasonNoQuorum}, api.ReasonOf(err)) ||
			api.CodeOf(err) == api.CodeUnavailable && !api.Unreachable(err)
	})
}

// retry repeats f for up to commandTimeout while its error is transient.
func retry(ctx context.Context, f func() error, transient func(error) bool) error {
	start := time.Now()
	for pause := backoff.New(5*time.Millisecond, time.Second); ; {
		if err := f(); err == nil || !transient(err) || time.Since(start) > commandTimeout || pause.Wait(ctx) != nil {
			return err
		}
	}
}
