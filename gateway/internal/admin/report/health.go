package report

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/gateway/units"
)

// judge completes an overview with its problems, and marks the volumes without a schedule.
func (a *Service) judge(o *api.Overview, cluster api.Cluster, volumes []api.Volume, conditions map[string]*api.Conditions, hosts *paths.View) health.Input {
	state := a.opt.Catalog.State()
	schedules := make(map[string][]string, len(state.Schedules))
	names := make(map[string]string, len(volumes))
	for _, v := range o.Volumes {
		names[v.UUID] = v.Name
	}
	scheduled := map[string]bool{}
	for _, x := range state.Schedules {
		for _, id := range state.Covered(&x) {
			if name := names[id.String()]; name != "" {
				schedules[x.Name], scheduled[name] = append(schedules[x.Name], name), true
			}
		}
	}
	for i := range o.Volumes {
		if v := &o.Volumes[i]; !v.Trashed && !scheduled[v.Name] {
			v.Lacks = append(v.Lacks, api.SafeguardSchedule)
		}
	}
	in := health.Input{
		Overview: o, Cluster: cluster, Volumes: volumes, Schedules: schedules, Limits: rules.SiteLimits(&state), Demo: a.opt.Config.Demo,
		Conditions: conditions, Tokens: expiringTokens(&state), Budget: a.budget(), Paths: hosts, Stalls: a.opt.Timings.Board.Stalls(),
	}
	a.opt.Health.Judge(in)
	return in
}

// Health implements api.HealthService. Unlike Overview it is never old.
func (a *Service) Health(ctx context.Context) (api.Health, error) {
	in := a.survey(ctx)
	o := in.Overview
	return api.Health{Verdict: o.Verdict, Problems: o.Problems, Silences: o.Silences, Reach: o.Reach, Readiness: health.Readiness(in)}, ctx.Err()
}

// actOn finds an open problem that allows an action. It returns the UUIDs of its volumes by name,
// and its hosts.
func (a *Service) actOn(ctx context.Context, id, action string) (volumes map[string]string, hosts []string, err error) {
	if err := health.RequireSocket(ctx, id, action); err != nil {
		return nil, nil, err
	}
	if err := a.opt.Fleet.Ready(); err != nil {
		return nil, nil, err
	}
	o := a.BuildOverview(ctx)
	i := slices.IndexFunc(o.Problems, func(p api.Problem) bool { return p.ID == id })
	switch {
	case i < 0:
		return nil, nil, rules.NotFound(`there is no problem %.100q: see "isergate problem list --all"`, id).Because(api.ReasonProblemNotFound)
	case o.Problems[i].Action != action:
		return nil, nil, rules.Conflict("cannot %s problem %s: only lost writes, hosts that are cut off, risky changes by tokens and suspended purges are acknowledged and only notices about a choice are dismissed; any other problem closes with its cause", action, id)
	}
	volumes = map[string]string{}
	for _, v := range o.Volumes {
		if _, named := slices.BinarySearch(o.Problems[i].Volumes, v.Name); named {
			volumes[v.Name] = v.UUID
		}
	}
	return volumes, o.Problems[i].Hosts, nil
}

// changeLedger bounds a change, and lets the next overview show it.
func (a *Service) changeLedger(ctx context.Context, change func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	err := change(ctx)
	a.overview.Lock()
	defer a.overview.Unlock()
	a.overview.built = time.Time{}
	return err
}

// AcknowledgeProblem implements api.HealthService.
func (a *Service) AcknowledgeProblem(ctx context.Context, id string, r api.AcknowledgeProblem) error {
	affected, hosts, err := a.actOn(ctx, id, api.ActionAcknowledge)
	if err != nil {
		return err
	}
	if strings.HasPrefix(id, string(api.ProblemHostCutOff)) {
		if len(r.Volumes) > 0 {
			return rules.Invalid("problem %s concerns hosts, so it cannot be acknowledged for single volumes: name none", id)
		}
		return a.changeLedger(ctx, func(ctx context.Context) error { return a.acknowledgeCutOff(ctx, hosts) })
	}
	var ids []uuid.UUID
	state := a.opt.Catalog.State()
	for _, name := range r.Volumes {
		entry, err := rules.Find(&state, name)
		if err != nil {
			return err
		}
		if affected[entry.Name] == "" {
			return rules.Conflict("problem %s does not affect volume %s, so nothing was acknowledged", id, entry.Name)
		}
		ids = append(ids, entry.ID)
	}
	if len(r.Volumes) == 0 {
		for _, id := range affected {
			ids = append(ids, uuid.MustParse(id))
		}
	}
	return a.changeLedger(ctx, func(ctx context.Context) error {
		if id == string(api.ProblemGuardLifted) {
			return a.opt.Ledger.AcknowledgeLifts(ctx, r.Before)
		}
		if id == string(api.ProblemPurgeSuspended) {
			if err := api.CallerOf(ctx).RequireSocket("resume suspended purges"); err != nil {
				return err
			}
			return a.opt.Volumes.ResumePurges(ids)
		}
		if err := a.opt.Ledger.Acknowledge(ctx, ids, r.Before); err != nil {
			return err
		}
		var names []string
		for _, id := range ids {
			if entry := state.VolumeByID(id); entry != nil && a.opt.Ledger.LostWrites(id) == nil {
				names = append(names, entry.Name)
			}
		}
		if slices.Sort(names); len(names) > 0 {
			a.opt.Events.Emit("info", "loss_acknowledged", uuid.Nil, "an operator acknowledged the lost writes of "+units.Names("volume", names))
		}
		return nil
	})
}

// DismissProblem implements api.HealthService.
func (a *Service) DismissProblem(ctx context.Context, id string) error {
	volumes, hosts, err := a.actOn(ctx, id, api.ActionDismiss)
	if err != nil {
		return err
	}
	return a.changeLedger(ctx, func(ctx context.Context) error {
		if len(hosts) > 0 {
			return a.opt.Ledger.DismissHosts(ctx, id, hosts)
		}
		return a.opt.Ledger.Dismiss(ctx, id, slices.Sorted(maps.Values(volumes)))
	})
}

// RestoreProblem implements api.HealthService.
func (a *Service) RestoreProblem(ctx context.Context, id string) error {
	if _, _, err := a.actOn(ctx, id, api.ActionDismiss); err != nil {
		return err
	}
	return a.changeLedger(ctx, func(ctx context.Context) error { return a.opt.Ledger.Restore(ctx, id) })
}

// RefusedLogins implements api.HealthService.
func (a *Service) RefusedLogins(ctx context.Context) (api.Gathered[api.RefusedLogin], error) {
	ask := func(c fleet.Node, ctx context.Context) ([]api.RefusedLogin, error) {
		r, err := c.Report(ctx)
		return r.RefusedLogins, err
	}
	return fleet.Gather(fleet.EachNode(ctx, a.opt.Fleet, a.opt.Frontend.RefusedLogins(), ask), refusalFields), nil
}

func refusalFields(r *api.RefusedLogin) (*string, time.Time) { return &r.Node, r.Last }

// combineBuckets merges the views of all nodes. A bucket is down if it is down for any of them.
func combineBuckets(nodes []api.NodeOverview) []api.BucketUse {
	all := []api.BucketUse{}
	for _, n := range nodes {
		if n.Status == nil {
			continue
		}
		for _, b := range n.Status.Buckets {
			i := slices.IndexFunc(all, func(x api.BucketUse) bool { return x.URL == b.URL })
			if i < 0 {
				all = append(all, b)
				continue
			}
			x := &all[i]
			x.Configured, x.Local, x.FullSince = x.Configured || b.Configured, x.Local || b.Local, cmp.Or(x.FullSince, b.FullSince)
			x.ThrottledSince = cmp.Or(x.ThrottledSince, b.ThrottledSince)
			if b.Since != nil && (x.Since == nil || b.Since.Before(*x.Since)) {
				x.Since, x.Error, x.Detail, x.Advice = b.Since, b.Error, b.Detail, b.Advice
			}
			if b.LastContact != nil && (x.LastContact == nil || b.LastContact.After(*x.LastContact)) {
				x.LastContact = b.LastContact
			}
		}
	}
	return all
}

var (
	descProblems       = desc("problems", "Open problems of the cluster as this node sees them, without dismissed notices.", "code", "severity")
	descProblemVolumes = desc("problem_volumes", "Volumes that the open problems of a code affect.", "code")
	descProblemHosts   = desc("problem_hosts", "Hosts that the open problems of a code affect.", "code")
	descImpairments    = desc("impairments", "Open problems of the code node_impaired by fault, without dismissed notices.", "fault")
	descDependent      = desc("dependent_hosts", "Hosts that would lose disks if this cluster node stopped now.")
	descSurvives       = desc("volume_survives_node_failures", "Node failures that a volume's flushed writes survive now; +Inf if they are in the bucket.", "volume")
	descContact        = desc("bucket_last_contact_timestamp_seconds", "When a bucket last answered any node; absent if it has not yet.", "bucket")
)

// collectHealth reports the problem list, which describes the whole cluster.
func (a collector) collectHealth(out *scrape.Sink) {
	a.collectExpiry(out)
	o, _ := a.Overview(context.Background()) // it never fails
	for _, kind := range health.Kinds {
		open, volumes := map[api.Severity]int{kind.Severity: 0, api.SeverityWarning: 0}, map[string]bool{} // a notice can become a warning
		hosts := 0
		if kind.Severity != api.SeverityNotice {
			open[api.SeverityCritical] = 0
		}
		for _, p := range o.Problems {
			if p.Code == kind.Code && !p.Dismissed {
				open[p.Severity]++
				hosts += len(p.Hosts)
				for _, name := range p.Volumes {
					volumes[name] = true
				}
			}
		}
		for severity, count := range open {
			out.Gauge(descProblems, float64(count), string(kind.Code), string(severity))
		}
		out.Gauge(descProblemVolumes, float64(len(volumes)), string(kind.Code))
		if health.OfHosts(kind.Code) {
			out.Gauge(descProblemHosts, float64(hosts), string(kind.Code))
		}
	}
	for fault, count := range health.CountImpairments(o.Problems) {
		out.Gauge(descImpairments, float64(count), fault)
	}
	for _, n := range o.Nodes {
		if n.Self {
			out.Gauge(descDependent, float64(len(n.CutsOff)))
		}
	}
	for _, b := range o.Buckets {
		if b.LastContact != nil {
			out.Gauge(descContact, float64(b.LastContact.Unix()), b.URL)
		}
	}
	self := a.opt.Catalog.State().Node.String()
	for _, v := range o.Volumes {
		if v.Owner != "" && v.Owner != self {
			continue
		}
		if v.Survives.AllNodes {
			out.Gauge(descSurvives, math.Inf(1), v.Name)
		} else {
			out.Gauge(descSurvives, float64(v.Survives.NodeFailures), v.Name)
		}
	}
}
