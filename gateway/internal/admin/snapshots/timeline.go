package snapshots

import (
	"cmp"
	"context"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/cost"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const timelineIntervals = 120 // at most

// findPast returns the state that a request for a time gets.
func (a *Service) findPast(ctx context.Context, v *volume.Volume, snapshot string, at time.Time) (volumelog.PastState, error) {
	if snapshot != "" {
		return volumelog.PastState{}, rules.Invalid("give a snapshot or a time, not both")
	}
	engine, err := v.Served()
	if err != nil {
		return volumelog.PastState{}, err
	}
	if engine.Serving() == nil && engine.History().Keep == 0 {
		return volumelog.PastState{}, rules.Conflict(`volume %s keeps no history: use a snapshot, and run "isergate volume set %[1]s --history 24h" for the future`, v.Name()).Because(api.ReasonNotInHistory)
	}
	if err := a.requireBucket(ctx, v); err != nil {
		return volumelog.PastState{}, err
	}
	past, err := engine.FindPast(meter.WithJob(ctx, meter.Restore), at)
	if err == nil && past.Unfinished {
		err = rules.Conflict("volume %s was being imported at that time: choose a time before or after that pass", v.Name()).Because(api.ReasonNotInHistory)
	}
	return past, err
}

// HoldPast implements api.PastService. The owner takes the snapshot, and any node can read it.
func (a *Service) HoldPast(ctx context.Context, name string, at time.Time, use func(api.Snapshot) error) error {
	if err := a.opt.Volumes.Refresh(); err != nil { // two nodes must not take each other for the owner
		return err
	}
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return err
	}
	return a.opt.Fleet.AtOwner(ctx, v.ID, fleet.Once, func(ctx context.Context, owner fleet.Node) error {
		if owner != a.opt.Fleet.Local {
			return owner.HoldPast(ctx, v.ID.String(), at, use)
		}
		_, err := base.WithVolume(a.opt.Node, v.ID.String(), func(v *volume.Volume, _ *cache.Volume) (none struct{}, _ error) {
			past, err := a.findPast(ctx, v, "", at)
			if err != nil {
				return none, err
			}
			return none, v.WithPast(ctx, past, func(s cache.Snapshot) error {
				return use(volume.APISnapshot(new(a.opt.Catalog.State()), v.Entry(), s))
			})
		})
		return err
	})
}

func (a *Service) rollbackToPast(ctx context.Context, v *volume.Volume, r api.RollbackVolume) (api.Volume, error) {
	past, err := a.findPast(ctx, v, r.Snapshot, *r.At)
	if err != nil {
		return api.Volume{}, err
	}
	ctx, finish := a.opt.Fleet.Operations.StartReading(ctx, "rollback", v.Entry())
	err = v.RollbackToPast(ctx, past)
	finish(err)
	out := a.opt.Describe(v)
	out.AsOf = past.Time.UTC()
	return out, err
}

// VolumeTimeline implements api.TimelineService.
func (a *Service) VolumeTimeline(ctx context.Context, name string) (api.Timeline, error) {
	return base.WithVolume(a.opt.Node, name, func(v *volume.Volume, engine *cache.Volume) (api.Timeline, error) {
		s, prices := a.opt.Describe(v), a.opt.Prices()
		out := api.Timeline{Volume: s.Name, Window: s.History, GranularitySeconds: s.RecoveryPoint.Seconds, Currency: prices.Currency, Writes: []api.WriteInterval{}}
		out.CostNote = cost.ClassNote(a.opt.Buckets.StorageClass(s.Bucket))
		if err := engine.Serving(); err != nil || s.History.Start.IsZero() {
			return out, err
		}
		if err := a.requireBucket(ctx, v); err != nil {
			return out, err
		}
		for _, g := range engine.HistoryGaps() {
			out.Gaps = append(out.Gaps, api.HistoryGap{From: g.From.UTC(), To: g.To.UTC(), Reason: g.Reason})
		}
		log, err := engine.HistoryLog(meter.WithOnce(ctx))
		out.LogObjects, out.LogBytes, out.KeptBytes, out.Sampled = log.Objects, log.Bytes, log.Bytes, log.Sampled
		if s.Storage.Measured.After(s.History.Start) {
			out.KeptBytes, out.Measured = s.Storage.HistoryBytes, s.Storage.Measured
		}
		state := a.opt.Catalog.State()
		out.MonthlyCost = float64(out.KeptBytes) / float64(units.GiB) * cost.Charged(prices, &state, s.Bucket).StoragePerGiB
		out.Writes, out.IntervalSeconds = WriteIntervals(s.History, log.Writes)
		return out, err
	})
}

// WriteIntervals sums writes in round intervals that cover the window. Writes that a wrong clock has
// dated outside it are left out.
func WriteIntervals(w api.HistoryWindow, writes []volumelog.HistoryWrite) (list []api.WriteInterval, seconds float64) {
	start, keep := w.Start, settings.Duration(w.Seconds)
	if start.After(w.End) || w.End.Sub(start) > keep+cache.MaxHistory {
		start = w.End.Add(-keep)
	}
	var width time.Duration
	for _, s := range []time.Duration{1, 5, 15, 30, 60, 2 * 60, 5 * 60, 15 * 60, 30 * 60, 3600, 3 * 3600, 6 * 3600, 24 * 3600} {
		if s *= time.Second; w.End.Sub(start.Truncate(s)) < timelineIntervals*s {
			width = cmp.Or(width, s)
		}
	}
	for at := start.Truncate(width); !at.After(w.End); at = at.Add(width) {
		list = append(list, api.WriteInterval{Start: at})
	}
	for _, x := range writes {
		if !x.Time.Before(list[0].Start) && !x.Time.After(w.End) {
			list[x.Time.Sub(list[0].Start)/width].Bytes += x.Bytes
		}
	}
	return list, width.Seconds()
}
