package report

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/cost"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
)

const (
	// estimateEvery paces the estimates for the budget, and the readings that stand in for a failed node.
	estimateEvery = 10 * time.Minute
	// costPoll is how soon a reload is noticed.
	costPoll = 10 * time.Second
	// keepReading is how long the last reading of an unreachable or removed node matters.
	keepReading = 30 * 24 * time.Hour
)

// costState is what a node remembers between estimates.
type costState struct {
	mu       sync.Mutex              // guards what follows
	readings map[string]cost.Reading // the last of each other node, by ID
	last     *cost.Result
	pricedAt config.Cost // of last
	complete bool        // last has every node and every bucket's listing

	listings listings
}

// Cost implements api.CostService.
func (a *Service) Cost(ctx context.Context) (api.Cost, error) {
	in, unreachable := a.gather(ctx)
	in.Listing = a.refreshListing(ctx, in.Listing, true)
	if a.recordsCharts() {
		in.Reads = new(a.charts.Reads(cost.ReadPeriod))
	}
	return a.estimate(in, unreachable), nil
}

// Schedule adds the jobs that keep the estimate for the budget and the stored faults current.
func (a *Service) Schedule(term *jobs.Term) {
	term.Tick(faultsEvery, a.keepFaults())
	term.Defer(a.costs.listings.stop)
	var estimate jobs.Task
	term.Add(&estimate, jobs.Job{Name: "cost-estimate", Period: estimateEvery, First: costPoll, Retry: 2 * costPoll, MaxRetry: estimateEvery, Run: a.keepCost})
	prices := a.opt.Prices()
	term.Tick(costPoll, func(context.Context) {
		if now := a.opt.Prices(); now != prices {
			prices = now
			estimate.Retry()
		}
	})
}

// keepCost reads the other nodes' meters, and estimates for the budget.
func (a *Service) keepCost(ctx context.Context) error {
	budgeted := a.budget().Amount > 0
	if !budgeted && len(a.opt.Fleet.Peers()) == 0 {
		return nil
	}
	in, unreachable := a.gather(ctx)
	if !budgeted {
		return nil
	}
	if a.opt.Health.Coordinator() {
		in.Listing = a.refreshListing(ctx, in.Listing, false)
	}
	if a.estimate(in, unreachable); a.budget().Complete {
		return nil
	} else if a.opt.Health.Coordinator() {
		if err := a.checkUnlisted(ctx, in); err != nil {
			return err
		}
	}
	return jobs.Wait(errors.New("the estimate lacks the counts of a node, or the listing of a bucket"))
}

// peerMeter is a node's reading, or the traffic of a node that has no meter.
type peerMeter struct {
	reading *api.MeterReading
	older   []api.BucketTraffic
}

func readMeter(node fleet.Node, ctx context.Context) (p peerMeter, err error) {
	r, err := node.Meter(ctx)
	if fleet.Older(err) {
		p.older, err = node.BucketTraffic(ctx)
		return p, err
	}
	if err == nil && r.ReadCacheBytes == nil { // an older release
		if c, err := node.Capacity(ctx); err == nil {
			r.ReadCacheBytes = &c.ReadCacheBytes
		}
	}
	return peerMeter{reading: &r}, err
}

// gather reads the meters of all nodes. The last reading of a node stands in while it does not answer.
func (a *Service) gather(ctx context.Context) (cost.Input, []api.UnreachableNode) {
	own, _ := a.Meter(ctx) // it never fails
	answers := fleet.EachNode(ctx, a.opt.Fleet, peerMeter{reading: &own}, readMeter)
	c, state := *a.opt.Config, a.opt.Catalog.State()
	c.Cost = a.opt.Prices()
	in := cost.Input{Config: &c, Clustered: a.opt.Ownership.Replicated(), State: &state, Home: a.opt.Buckets.Home(), Window: a.opt.Buckets.Meter.Window}
	unreachable := []api.UnreachableNode{}
	a.costs.mu.Lock()
	defer a.costs.mu.Unlock()
	maps.DeleteFunc(a.costs.readings, func(_ string, r cost.Reading) bool { return time.Since(r.StaleSince) > keepReading })
	stale := maps.Clone(a.costs.readings)
	in.CacheBytes = cacheSizes(answers, stale)
	for _, x := range answers {
		if x.Err != nil {
			unreachable = append(unreachable, api.UnreachableNode{Node: x.Node.ID, Error: x.Err.Error()})
			continue
		}
		delete(stale, x.Node.ID)
		if in.Older = append(in.Older, x.Value.older...); x.Value.reading == nil {
			continue
		}
		in.Readings = append(in.Readings, cost.Reading{MeterReading: *x.Value.reading, Node: cmp.Or(x.Node.Name, x.Node.ID)})
		if !x.Node.Self {
			if a.costs.readings == nil {
				a.costs.readings = map[string]cost.Reading{}
			}
			a.costs.readings[x.Node.ID] = cost.Reading{MeterReading: *x.Value.reading, StaleSince: time.Now()}
		}
	}
	in.Readings = slices.AppendSeq(in.Readings, maps.Values(stale))
	for _, r := range in.Readings {
		in.Listing = newerListing(in.Listing, r.Listing)
	}
	return in, unreachable
}

// cacheSizes returns the size of each member's read cache, as last reported.
func cacheSizes(answers []fleet.Answer[peerMeter], last map[string]cost.Reading) map[string]int64 {
	sizes := map[string]int64{}
	for _, x := range answers {
		bytes := last[x.Node.ID].ReadCacheBytes
		if x.Err == nil && x.Value.reading != nil {
			bytes = x.Value.reading.ReadCacheBytes
		}
		if bytes != nil {
			sizes[cmp.Or(x.Node.Name, x.Node.ID)] = *bytes
		}
	}
	return sizes
}

// estimate prices what was gathered, and keeps the result for the budget and the metrics.
func (a *Service) estimate(in cost.Input, unreachable []api.UnreachableNode) api.Cost {
	r := cost.Estimate(in)
	cost.NoteClasses(&r.Cost, in.Config.Cost, in.State, a.opt.Buckets.StorageClass)
	r.Unreachable = unreachable
	unlisted := func(url string) bool { return in.Listing == nil || in.Listing.Bytes[url] == nil }
	complete := len(unreachable) == 0 && a.opt.Fleet.Ready() == nil && !slices.ContainsFunc(cost.Buckets(in.State, in.Home), unlisted)
	a.costs.mu.Lock()
	defer a.costs.mu.Unlock()
	a.costs.last, a.costs.pricedAt, a.costs.complete = &r, in.Config.Cost, complete
	return r.Cost
}

// budget returns the budget in force, with the last estimate if that has the prices in force.
func (a *Service) budget() health.Budget {
	prices := a.opt.Prices()
	b := health.Budget{Currency: prices.Currency}
	if prices.MonthlyBudget != nil {
		b.Amount = *prices.MonthlyBudget
	}
	a.costs.mu.Lock()
	defer a.costs.mu.Unlock()
	if a.costs.last != nil && a.costs.pricedAt == prices {
		b.Jobs, b.Extrapolated, b.Complete = a.costs.last.Floor, a.costs.last.Total, a.costs.complete
	}
	return b
}

// Meter implements api.MeterService.
func (a *Service) Meter(context.Context) (api.MeterReading, error) {
	r := api.MeterReading{Totals: []api.MeterUsage{}, Recent: []api.MeterUsage{}, Listing: a.costs.listings.newest(), Settings: cost.Settings(a.opt.Prices())}
	r.Volumes = slices.DeleteFunc(a.observeVolumes(), func(t api.BucketTraffic) bool { return t.Storage == nil && t.Writes == 0 })
	totals, since := a.opt.Buckets.Meter.Totals()
	r.Since, r.ReadCacheBytes = since, new(max(0, int64(a.opt.Config.Cache.ReadCache)))
	for _, t := range totals {
		r.Totals = append(r.Totals, api.MeterUsage{Bucket: t.Bucket, Job: string(t.Job), MeterCounts: api.MeterCounts(t.Counts)})
	}
	for _, u := range a.opt.Buckets.Meter.Usage() {
		x := api.MeterUsage{Bucket: u.Bucket, Job: string(u.Job), Once: u.Once, Seconds: u.Window.Seconds(), MeterCounts: api.MeterCounts(u.Counts)}
		if u.Volume != uuid.Nil {
			x.Volume = u.Volume.String()
		}
		r.Recent = append(r.Recent, x)
	}
	return r, nil
}

// observeVolumes brings the meter up to date with the catalogue, and describes each volume.
func (a *Service) observeVolumes() []api.BucketTraffic {
	out, state := []api.BucketTraffic{}, a.opt.Catalog.State()
	a.opt.Volumes.ObserveSite(&state)
	for _, v := range a.opt.Volumes.All() {
		out = append(out, v.BucketTraffic(&state))
	}
	return out
}

// BucketTraffic implements api.CostService. Its callers extrapolate, so it omits one-time work.
func (a *Service) BucketTraffic(context.Context) ([]api.BucketTraffic, error) {
	out, homes := a.observeVolumes(), map[uuid.UUID]string{}
	for _, v := range a.opt.Volumes.All() {
		homes[v.ID] = v.Entry().Bucket
	}
	counts, missed := map[string]meter.Counts{}, map[string]int64{}
	for _, u := range a.opt.Buckets.Meter.Usage() {
		if id := u.Volume.String(); !u.Once && u.Bucket == homes[u.Volume] {
			if u.Job == meter.Read {
				missed[id] += u.DownloadedBytes
			}
			u.Add(counts[id])
			counts[id] = u.Counts
		}
	}
	for i := range out {
		t, c := &out[i], counts[out[i].UUID]
		t.Requests = api.RequestCounts{Get: c.Get, Put: c.Put, Head: c.Head, List: c.List, Delete: c.Delete}
		t.UploadedBytes, t.DownloadedBytes, t.MissBytes = c.UploadedBytes, c.DownloadedBytes+c.ListedBytes, missed[t.UUID]
	}
	return out, nil
}

// Prices implements api.MeterService.
func (a *Service) Prices(_ context.Context, bucket string) (api.Prices, error) {
	location, err := objectstore.ParseURL(cmp.Or(bucket, a.opt.Buckets.Home()))
	if err != nil {
		return api.Prices{}, api.Errorf(api.CodeInvalid, "%w", err)
	}
	state := a.opt.Catalog.State()
	return cost.Charged(a.opt.Prices(), &state, location.String()), nil
}
