package report

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/charts"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/scrape"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	chartLevel       = 5               // the format level that has chart files
	chartCopyDelay   = 2 * time.Second // lets the other nodes write the same minute
	chartCopyTimeout = 5 * time.Second // for each node and minute
	maxChartEvents   = 300
)

func (a *Service) recordsCharts() bool { return a.opt.Catalog.State().Level >= chartLevel }

// ScheduleCharts stores this node's charts after each minute, and copies those of the others. The end
// of the term stores the partial minute.
func (a *Service) ScheduleCharts(term *jobs.Term, modelMisses func() readcache.ModelMisses) {
	var counted readcache.ModelMisses
	var minute, due time.Time // due is monotonic, so that a step of the clock delays nothing
	nextMinute := func() {
		now := time.Now()
		minute = now.Truncate(charts.Step)
		due = now.Add(minute.Add(charts.Step).Sub(now))
	}
	recorder := a.opt.Volumes.Charts()
	store := func(ctx context.Context) error {
		defer nextMinute()
		var site charts.Values
		for i, total := range modelMisses() {
			site[charts.ModelMisses+i], counted[i] = float32(total-counted[i]), total
		}
		if recorder.Add(charts.Site, site); !a.recordsCharts() {
			recorder.Discard()
			return nil
		}
		defer a.charts.Complete(minute.Add(charts.Step))
		return cmp.Or(a.charts.Flush(recorder, minute), a.copyCharts(ctx))
	}
	announce := func(err error) {
		if err != nil {
			a.opt.Events.Emit("warning", "charts_failing", uuid.Nil, "cannot store the charts; retrying every minute: "+err.Error())
		} else {
			a.opt.Events.Emit("info", "charts_work", uuid.Nil, "the charts are stored again")
		}
	}
	term.Once(jobs.Job{Run: func(ctx context.Context) error {
		if err := a.charts.Load(); err != nil {
			a.opt.Logger.Warn("cannot read all charts", "err", err)
		}
		nextMinute()
		a.charts.Complete(minute)
		term.Defer(func() { _ = store(ctx) }) // the node is stopping
		next := func(time.Time) time.Time { return due }
		term.Add(nil, jobs.Job{Name: "charts", Period: charts.Step, Next: next, MaxRetry: time.Second, Run: store, Changed: announce})
		return nil
	}})
}

// copyCharts returns only a failure of this node's own disk.
func (a *Service) copyCharts(ctx context.Context) (failed error) {
	others := a.opt.Fleet.OnlinePeers()
	if len(others) == 0 || backoff.Sleep(ctx, chartCopyDelay) != nil {
		return nil
	}
	for _, node := range others {
		ctx, cancel := context.WithTimeout(ctx, chartCopyTimeout)
		if err := a.charts.CopyFrom(ctx, a.opt.Fleet.AtNode(node)); errors.As(err, new(*fs.PathError)) {
			failed = err
		} else if err != nil {
			a.opt.Logger.Debug("cannot copy charts; retrying in a minute", "node", node, "err", err)
		}
		cancel()
	}
	return failed
}

// chartSpace records the site's stored size, if every owner has reported.
func (a *Service) chartSpace(o *api.Overview) {
	var stored int64
	for i := range o.Volumes {
		if o.Volumes[i].Stale {
			return
		}
		stored += o.Volumes[i].StoredBytes
	}
	if !o.Incomplete {
		a.opt.Volumes.Charts().SetStored(charts.Site, stored)
	}
}

// Charts implements api.ChartService.
func (a *Service) Charts(ctx context.Context, q api.ChartQuery) (api.Charts, error) {
	if q.Seconds < 0 || q.Seconds > charts.MaxSeconds {
		return api.Charts{}, api.Errorf(api.CodeInvalid, "invalid period of %d seconds: charts cover at most %d (30 days)", q.Seconds, charts.MaxSeconds)
	}
	id, state, names := charts.Site, a.opt.Catalog.State(), map[uuid.UUID]string{}
	if q.Volume == "" {
		for _, v := range a.opt.Volumes.All() {
			names[v.ID] = v.Name()
		}
	} else {
		entry, err := rules.Find(&state, q.Volume)
		if err != nil {
			return api.Charts{}, err
		}
		id, q.Volume = entry.ID, entry.Name
	}
	to := cmp.Or(q.End, time.Now().Unix())
	from := to - cmp.Or(q.Seconds, 24*3600)
	out := a.charts.Query(id, from, to, names)
	own, err := a.Events(ctx, "")
	ask := func(c fleet.Node, ctx context.Context) ([]api.Event, error) { return c.Events(ctx, "") }
	events := fleet.Gather(fleet.EachNode(ctx, a.opt.Fleet, own, ask), eventFields)
	list := health.CompactEvents(slices.DeleteFunc(events.Items, func(e api.Event) bool {
		return e.Time.Unix() < from || e.Time.Unix() > to || q.Volume != "" && e.Volume != "" && e.Volume != q.Volume
	}))
	list = foldEvents(list, out.StepSeconds)
	if len(list) > maxChartEvents {
		list = slices.DeleteFunc(list, func(e api.Event) bool { return e.Severity == "info" })
	}
	out.Recording, out.Events = a.recordsCharts(), list[max(0, len(list)-maxChartEvents):]
	return out, err
}

// RecentCharts implements api.TimingService.
func (a *Service) RecentCharts(_ context.Context, volume string) (api.RecentCharts, error) {
	id := charts.Site
	if volume != "" {
		entry, err := rules.Find(new(a.opt.Catalog.State()), volume)
		if err != nil {
			return api.RecentCharts{}, err
		}
		id = entry.ID
	}
	return a.opt.Timings.Board.Charts(id), nil
}

// Timings implements api.TimingService.
func (a *Service) Timings(ctx context.Context, after int64) (json.RawMessage, error) {
	return a.opt.Timings.Timings(ctx, after)
}

// foldEvents keeps the first event of each kind in a step, so that one failover of many volumes does
// not displace the rest of the period.
func foldEvents(events []api.Event, step int64) []api.Event {
	kindOf := func(e api.Event) string { return fmt.Sprint(e.Type, e.Severity, e.Time.Unix()/step) }
	folded, counts := []api.Event{}, map[string]int{}
	for _, e := range events {
		kind := kindOf(e)
		if counts[kind]++; counts[kind] == 1 {
			folded = append(folded, e)
		}
	}
	for i, e := range folded {
		if more := counts[kindOf(e)] - 1; more > 0 {
			folded[i].Text += fmt.Sprintf(" (and %d more of this type)", more)
		}
	}
	return folded
}

// ChartFiles implements api.ChartService.
func (a *Service) ChartFiles(ctx context.Context) (map[string]int64, error) {
	return a.charts.ChartFiles(ctx)
}

// ChartFile implements api.ChartService.
func (a *Service) ChartFile(ctx context.Context, name string, offset int64) ([]byte, error) {
	return a.charts.ChartFile(ctx, name, offset)
}

var descWait = desc("volume_wait_seconds_total", "Time that commands waited, by cause: journal, replication, s3 or backpressure.", "volume", "cause")

func collectWaits(out *scrape.Sink, name string, engine *cache.Volume) {
	if engine == nil {
		return
	}
	w := engine.Waits()
	for cause, wait := range map[string]time.Duration{"journal": w.Journal, "replication": w.Replication, "s3": w.Bucket, "backpressure": w.Backpressure} {
		out.Counter(descWait, wait.Seconds(), name, cause)
	}
}
