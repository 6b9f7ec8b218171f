// Package report describes a site: status, overview, problems, cost and metrics.
package report

import (
	"context"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/frontend"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/paths"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
	"github.com/isergate/isergate/gateway/internal/snapshot"
	"github.com/isergate/isergate/gateway/internal/volume"
)

// Options of a Service.
type Options struct {
	*base.Node
	Settings    func() *sitesettings.View
	Version     string
	Started     time.Time
	Destage     func() *config.Destage
	Prices      func() config.Cost
	Ownership   volume.Ownership
	Frontend    *frontend.Frontend
	Mirrors     *mirrors.Service
	Ledger      *health.Ledger
	Scheduler   *snapshot.Scheduler
	Cluster     func() api.Cluster // without the paths of hosts
	VolumeVerbs interface {
		EncryptsByDefault() bool
		Volumes(context.Context) ([]api.Volume, error)
		ScopeCapacity(scope api.Scope) api.Capacity
	}
	Standby interface {
		Health() api.StandbyHealth
		Undecided() []string
		FollowerStatus() api.Standby
	}
	// AwaitHandovers keeps a node's maintenance pending while its former volumes are not served.
	AwaitHandovers func(*api.ClusterNode, func() []api.VolumeSummary)
}

// Service holds the verbs.
type Service struct {
	// Machine supplies the resources in reports, once the node runs it.
	Machine host.Sampler

	opt      Options
	overview overviewCache
	charts   *charts.Store
	costs    costState
	logins   paths.Tracker
}

// Init must precede all other calls.
func (a *Service) Init(o Options) {
	a.opt, a.charts = o, charts.NewStore(filepath.Join(o.Config.DataDir, "charts"), o.Fleet.Self)
}

// Status implements api.Service.
func (a *Service) Status(ctx context.Context) (api.Status, error) {
	volumes, err := a.opt.VolumeVerbs.Volumes(ctx)
	return a.status(volumes), err
}

// status takes this node's view of the volumes, sorted by name.
func (a *Service) status(volumes []api.Volume) api.Status {
	state := a.opt.Catalog.State()
	conditional, single := a.opt.Buckets.Describe()
	out := api.Status{
		State: api.Serving, Version: a.opt.Version, Node: state.Node.String(), Started: a.opt.Started.UTC(), DataDir: a.opt.Config.DataDir,
		Bucket:  api.Bucket{URL: a.opt.Buckets.Home(), SingleWriter: single, Conditional: conditional},
		RDMA:    a.opt.Frontend.RDMALinks(),
		Portals: a.opt.Frontend.Portals(), Open: a.opt.Config.Open, OpenTargets: []string{}, VolumeStates: map[string]int{}, ContractUnmet: []string{}, WritersSlowed: []string{}, BucketUnreachable: []string{},
		Sessions: a.opt.Frontend.SessionsOf(""), Buckets: a.opt.Buckets.WithThrottling(a.opt.Buckets.InUse(state)), UpgradePending: state.UpgradePending(),
		FormatLevel: int(state.Level),
	}
	if out.Bucket.URL != a.opt.Buckets.Main {
		out.Bucket.Configured = a.opt.Buckets.Main
	}
	main := &out.Buckets[0]
	out.Bucket.Since, out.Bucket.Error, out.Bucket.Detail, out.Bucket.FullSince = main.Since, main.Error, main.Detail, main.FullSince
	out.Name, out.Bucket.Local = a.opt.NodeName(state.Node), main.Local
	for _, t := range state.Targets {
		if !a.opt.Config.Open && a.opt.Frontend.Open(t.Name) {
			out.OpenTargets = append(out.OpenTargets, t.Name)
		}
	}
	out.EncryptsByDefault = a.opt.VolumeVerbs.EncryptsByDefault()
	for i := range state.Volumes {
		if v := &state.Volumes[i]; v.Encrypted && !v.Trashed() {
			out.EncryptedVolumes++
		}
	}
	out.ScheduleErrors, out.Standby = a.opt.Scheduler.Errors(), a.opt.Standby.Health()
	out.StandbyRole = string(state.Standby.Role)
	out.MirrorHealth = a.opt.Mirrors.Health()
	a.opt.Fleet.Describe(&out)
	if a.opt.Frontend.Stopping() {
		out.State = "stopping"
	}
	for _, s := range volumes {
		out.VolumeStates[s.State]++
		out.DirtyBytes += s.DirtyBytes
		if own := !out.Member || s.Owner == out.Node; own && !s.ContractMet && s.Trash == nil {
			out.ContractUnmet = append(out.ContractUnmet, s.Name)
		}
		if s.RecoveryPoint.MissedSince != nil && s.Policy.RecoveryPointSeconds > 0 {
			out.RecoveryPointMissed = append(out.RecoveryPointMissed, s.Name)
		}
		if s.BucketDamage != "" {
			out.BucketDamaged = append(out.BucketDamaged, s.Name)
		}
		if s.Encoding.KeyMissing {
			out.KeyMissing = append(out.KeyMissing, s.Name)
		}
		if s.WritersSlowed {
			out.WritersSlowed = append(out.WritersSlowed, s.Name)
		}
		if s.BucketFullSince != nil {
			out.BucketFull = append(out.BucketFull, s.Name)
		}
		if s.BucketDownSince != nil {
			out.BucketUnreachable = append(out.BucketUnreachable, s.Name)
		}
	}
	out.Trash = api.SummarizeTrash(volumes)
	out.Forecast, out.Destage = worst(volumes), a.destageLimit()
	events := a.opt.Events.All()
	out.Events = a.apiEvents(events[max(0, len(events)-api.StatusEvents):], &state)
	return out
}

// Sessions implements api.Service.
func (a *Service) Sessions(context.Context) ([]api.Session, error) {
	return a.opt.Frontend.Sessions(), nil
}

// Events implements api.Service.
func (a *Service) Events(_ context.Context, volume string) ([]api.Event, error) {
	state, events := a.opt.Catalog.State(), a.opt.Events.All()
	if volume == "" {
		return a.apiEvents(events, &state), nil
	}
	id, err := uuid.Parse(volume) // of one that is gone, maybe
	if entry, missing := rules.Find(&state, volume); missing == nil {
		id = entry.ID
	} else if err != nil {
		return nil, missing
	}
	return a.apiEvents(slices.DeleteFunc(events, func(e cache.Event) bool { return e.Volume != id }), &state), nil
}

// apiEvents are events as the API tells them.
func (a *Service) apiEvents(events []cache.Event, state *catalog.State) []api.Event {
	out := make([]api.Event, 0, len(events))
	for _, e := range events {
		event := api.Event{Time: e.Time.UTC(), Severity: e.Severity, Type: e.Type, Text: a.opt.Health.NameNodes(e.Text)}
		if entry := state.VolumeByID(e.Volume); entry != nil {
			event.Volume = entry.Name
		} else if e.Volume != uuid.Nil {
			event.Volume = e.Volume.String()
		}
		out = append(out, event)
	}
	return out
}

func eventFields(e *api.Event) (*string, time.Time) { return &e.Node, e.Time }

// ClusterSessions implements api.OverviewService.
func (a *Service) ClusterSessions(ctx context.Context) (api.Gathered[api.Session], error) {
	answers := fleet.EachNode(ctx, a.opt.Fleet, a.opt.Frontend.Sessions(), fleet.Node.Sessions)
	return fleet.Gather(answers, func(s *api.Session) (*string, time.Time) { return &s.Node, s.Started }), nil
}

// ClusterEvents implements api.OverviewService.
func (a *Service) ClusterEvents(ctx context.Context, volume string) (api.Gathered[api.Event], error) {
	own, err := a.Events(ctx, volume)
	if err != nil {
		return api.Gathered[api.Event]{}, err
	}
	ask := func(c fleet.Node, ctx context.Context) ([]api.Event, error) { return c.Events(ctx, volume) }
	all := fleet.Gather(fleet.EachNode(ctx, a.opt.Fleet, own, ask), eventFields)
	all.Items = health.CompactEvents(all.Items)
	return all, nil
}
