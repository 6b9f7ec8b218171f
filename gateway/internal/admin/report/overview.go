package report

import (
	"context"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/internal/fair"
)

// overviewMaxAge makes the cost of the overview independent of the number of viewers. A change of
// the volumes or targets ends it early.
const overviewMaxAge = time.Second

type overviewCache struct {
	fair.Mutex
	value api.Overview
	built time.Time
	of    <-chan struct{} // volume.Set.Changed before it was built
}

// Overview implements api.OverviewService.
func (a *Service) Overview(ctx context.Context) (api.Overview, error) {
	a.overview.Lock()
	defer a.overview.Unlock()
	if changed := a.opt.Volumes.Changed(); changed != a.overview.of || time.Since(a.overview.built) > overviewMaxAge {
		a.overview.of = changed
		a.overview.value = a.BuildOverview(context.WithoutCancel(ctx)) // other callers share the result
		a.overview.built = time.Now()
	}
	return a.overview.value, nil
}

// BuildOverview asks all nodes, without the cache of Overview.
func (a *Service) BuildOverview(ctx context.Context) api.Overview { return *a.survey(ctx).Overview }

// survey returns a new overview, with all that it was judged by.
func (a *Service) survey(ctx context.Context) health.Input {
	incomplete := a.opt.Fleet.Ready() != nil
	cluster := a.opt.Cluster()
	volumes, _ := a.opt.VolumeVerbs.Volumes(ctx) // it never fails
	out := api.Overview{Time: a.opt.Clock.Now().UTC(), Member: cluster.Member, Health: cluster.Health, Survives: cluster.Survives, Incomplete: incomplete, Operations: []api.Operation{}}
	var events []fleet.Answer[[]api.Event]
	var refusals []fleet.Answer[[]api.RefusedLogin]
	conditions, logins := map[string]*api.Conditions{}, map[string]*api.Logins{}
	reported := make(map[[2]string]*api.VolumeSummary, len(volumes))
	for _, x := range fleet.EachNode(ctx, a.opt.Fleet, a.report(volumes), peerReportWithLogins) {
		if x.Node.State == "draining" {
			out.Operations = append(out.Operations, nodeDrain(x.Node, len(volumes)))
		}
		if x.Err != nil {
			out.Nodes = append(out.Nodes, api.NodeOverview{ClusterNode: x.Node, Error: x.Err.Error()})
			continue
		}
		r := x.Value
		conditions[x.Node.ID] = r.Conditions
		if r.Status.Cluster == "" { // a node without quorum serves no host
			logins[x.Node.ID] = r.Logins
		}
		if r.Conditions != nil && out.Reach == nil {
			out.Reach = r.Conditions.Reach
		}
		events = append(events, fleet.Answer[[]api.Event]{Node: x.Node, Value: r.Status.Events})
		refusals = append(refusals, fleet.Answer[[]api.RefusedLogin]{Node: x.Node, Value: r.RefusedLogins})
		r.Status.Events = []api.Event{}
		out.Nodes = append(out.Nodes, api.NodeOverview{ClusterNode: x.Node, Reachable: true, Status: &r.Status, Capacity: r.Capacity, Resources: r.Resources})
		out.Operations = append(out.Operations, r.Operations...)
		for i, v := range r.Volumes {
			reported[[2]string{v.UUID, v.Owner}] = &r.Volumes[i]
		}
	}
	out.Volumes = make([]api.VolumeSummary, len(volumes))
	for i, v := range volumes {
		s := reported[[2]string{v.UUID, v.Owner}]
		if s == nil {
			s = new(summarize(&v))
			s.Stale, s.ContractMet = true, false
		}
		s.Labels = v.Labels
		out.Volumes[i] = *s
	}
	for i := range out.Nodes {
		a.opt.AwaitHandovers(&out.Nodes[i].ClusterNode, func() []api.VolumeSummary { return out.Volumes })
	}
	out.Trash = api.SummarizeTrash(volumes)
	a.chartSpace(&out)
	all := health.CompactEvents(fleet.Gather(events, eventFields).Items)
	out.Events = all[max(0, len(all)-api.StatusEvents):]
	out.RefusedLogins, out.Buckets = fleet.Gather(refusals, refusalFields).Items, combineBuckets(out.Nodes)
	return a.judge(&out, cluster, volumes, conditions, a.addPaths(&out, logins))
}

// addPaths adds to an overview which hosts depend on which nodes.
func (a *Service) addPaths(o *api.Overview, logins map[string]*api.Logins) *paths.View {
	nodes := make([]api.ClusterNode, len(o.Nodes))
	for i := range o.Nodes {
		nodes[i] = o.Nodes[i].ClusterNode
	}
	state := a.opt.Catalog.State()
	view := paths.New(&state, nodes, logins)
	view.FindLosses(a.opt.Ledger.Logins())
	if o.Member && len(state.Targets) > 0 {
		for i := range o.Nodes {
			view.DescribeNode(&o.Nodes[i].ClusterNode)
		}
		view.Qualify(o.Survives)
	}
	return view
}

// peerReportWithLogins completes the report of an older release from its list of sessions.
func peerReportWithLogins(c fleet.Node, ctx context.Context) (api.Report, error) {
	r, err := peerReport(c, ctx)
	complete := r.Logins != nil && !paths.LackTransports(r.Logins)
	if err != nil || complete {
		return r, err
	}
	sessions, err := c.Sessions(ctx)
	switch {
	case err != nil: // its paths, or their transports, stay unknown
	case r.Logins == nil:
		r.Logins = paths.FromSessions(time.Now(), r.Status.Started, sessions)
	default:
		paths.AddTransports(r.Logins, time.Now(), sessions)
	}
	return r, nil
}

// peerReport builds the report of a node of the first release from the routes that it has.
func peerReport(c fleet.Node, ctx context.Context) (api.Report, error) {
	r, err := c.Report(ctx)
	if !fleet.Older(err) {
		return r, err
	}
	if r.Status, err = c.Status(ctx); err != nil {
		return r, err
	}
	volumes, err := c.Volumes(ctx)
	r.Volumes, r.Status.Buckets = ownedBy(r.Status.Node, volumes), []api.BucketUse{}
	return r, err
}

// Report implements api.OverviewService.
func (a *Service) Report(ctx context.Context) (api.Report, error) {
	volumes, err := a.opt.VolumeVerbs.Volumes(ctx)
	return a.report(volumes), err
}

func (a *Service) report(volumes []api.Volume) api.Report {
	r := api.Report{Status: a.status(volumes), Capacity: new(a.capacity(volumes)), RefusedLogins: a.opt.Frontend.RefusedLogins()}
	sessions := a.opt.Frontend.Sessions()
	r.Conditions, r.Resources = a.conditions(sessions), a.Machine.Latest()
	serving := r.Status.State == api.Serving && r.Status.Cluster == ""
	r.Logins = a.logins.Observe(time.Now(), serving, sessions, new(a.opt.Catalog.State()))
	for i := range r.Status.Buckets {
		r.Status.Buckets[i].Volumes = []string{}
	}
	r.Volumes, r.Operations = ownedBy(r.Status.Node, volumes), slices.Concat(a.opt.Fleet.Operations.List(), prefetches(volumes))
	for i := range r.Operations {
		op := &r.Operations[i]
		op.Node, op.ID = r.Status.Node, r.Status.Node+"/"+op.ID
	}
	return r
}

func ownedBy(node string, volumes []api.Volume) (out []api.VolumeSummary) {
	for i := range volumes {
		if v := &volumes[i]; v.Owner == node || v.Owner == "" {
			out = append(out, summarize(v))
		}
	}
	return out
}

// summarize leaves out the labels, which every node knows.
func summarize(v *api.Volume) api.VolumeSummary {
	s := api.VolumeSummary{
		Name: v.Name, UUID: v.UUID, SizeBytes: v.SizeBytes, Policy: v.Policy, Mappings: v.Mappings, Owner: v.Owner,
		State: v.State, Reason: v.Reason, ContractMet: v.ContractMet, Replicas: len(v.Replicas),
		DirtyBytes: v.DirtyBytes, DirtyBudgetBytes: v.DirtyBudgetBytes, ObjectBytes: v.ObjectBytes,
		RPOSeconds: v.Forecast.RPOSeconds, FullInSeconds: v.Forecast.FullInSeconds, WritersSlowed: v.WritersSlowed, SlowedSince: v.WritersSlowedSince,
		LastObjectError: v.LastObjectError, BucketDamage: v.BucketDamage, DestageFailing: v.DestageFailing, BucketDownSince: v.BucketDownSince,
		BucketFullSince: v.BucketFullSince, PinError: v.Cache.PinError, DestageStalled: v.DestageStalled,
		DamagedSnapshots: v.Snapshots.Damaged, HistoryGaps: v.History.Gaps, Mirrors: v.Mirrors, RecoveryPoint: v.RecoveryPoint,
		Protected: v.Protected, Trashed: v.Trash != nil, Load: v.Load, StoredBytes: v.Storage.StoredBytes, NearLimit: v.Snapshots.NearLimit,
	}
	if !s.Trashed {
		s.Lacks = v.Lacks()
	}
	if v.OldestDirty != nil {
		wait := time.Since(*v.OldestDirty)
		if at := v.Watermarks.Object.Time; at != nil {
			wait = min(wait, time.Since(*at))
		}
		s.UploadWaitSeconds = wait.Seconds()
	}
	if v.Storage.Measured.IsZero() {
		s.StoredBytes = v.ObjectBytes
	}
	for _, r := range v.Replicas {
		if r.InSync {
			s.ReplicasInSync++
		}
		if r.Lagging {
			s.ReplicasLagging++
		}
	}
	return s
}

// Capacity implements api.OverviewService.
func (a *Service) Capacity(ctx context.Context) (api.Capacity, error) {
	if scope := api.ScopeOf(ctx); scope.Prefix != "" {
		return a.opt.VolumeVerbs.ScopeCapacity(scope), nil
	}
	volumes, err := a.opt.VolumeVerbs.Volumes(ctx)
	return a.capacity(volumes), err
}

func (a *Service) capacity(volumes []api.Volume) api.Capacity {
	counted, _ := new(a.opt.Catalog.State()).CountVolumes()
	c := api.Capacity{
		Volumes: counted, MaxVolumes: catalog.MaxVolumes, MinVolumeBytes: catalog.MinVolumeBytes, MaxVolumeBytes: catalog.MaxVolumeBytes,
		JournalBytes: int64(a.opt.Config.Cache.Journal), ReadCacheBytes: max(0, int64(a.opt.Config.Cache.ReadCache)),
	}
	for i := range volumes {
		c.ProvisionedBytes += volumes[i].SizeBytes
		c.DirtyBytes += volumes[i].DirtyBytes
		c.ReadCacheUsedBytes += volumes[i].Cache.ResidentBytes
	}
	return c
}
