package volume

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A clone, rollback or export at a past time goes through a temporary snapshot, which is named after that time.
func pastPrefix(s volumelog.PastState) string {
	return "at:" + s.Time.UTC().Format("20060102T150405.000Z") + ":"
}

// IsPastOrigin reports whether a clone was made from the given state.
func IsPastOrigin(o *api.Origin, s volumelog.PastState) bool {
	return strings.HasPrefix(o.Snapshot, pastPrefix(s))
}

// ClonePast is Clone for a state of the volume's history.
func (v *Volume) ClonePast(ctx context.Context, from volumelog.PastState, entry catalog.Volume) error {
	return v.WithPast(ctx, from, func(s cache.Snapshot) error { return v.Clone(ctx, s, entry) })
}

// RollbackToPast is Rollback for a state of the volume's history.
func (v *Volume) RollbackToPast(ctx context.Context, to volumelog.PastState) error {
	draft := v.set.opt.Catalog.State()
	draft = draft.Clone()
	if err := v.markRollback(&draft, uuid.New()); err != nil { // refuse before the snapshot is built
		return err
	}
	return v.WithPast(ctx, to, func(s cache.Snapshot) error { return v.Rollback(ctx, s) })
}

// WithPast calls use with a temporary snapshot of a state of the volume's history.
func (v *Volume) WithPast(ctx context.Context, state volumelog.PastState, use func(cache.Snapshot) error) error {
	engine, err := v.Served()
	if err = cmp.Or(rules.Allow(v.Entry(), rules.Modify), err); err != nil {
		return err
	}
	name := pastPrefix(state) + uuid.NewString()[:8]
	return v.withTemporary(name, func() error {
		s, err := engine.SnapshotPast(ctx, name, state, temporarySchedule)
		if err != nil {
			return err
		}
		reached("past: snapshot taken")
		return use(s)
	})
}

// SetHistory sets for how long the volume keeps its past states; 0 turns history off. Under a
// deletion delay, a shorter window takes effect after that.
func (v *Volume) SetHistory(ctx context.Context, keep time.Duration) error {
	return v.changeHistory(ctx, keep, true)
}

// ExtendHistory is SetHistory that leaves a longer history as it is.
func (v *Volume) ExtendHistory(ctx context.Context, keep time.Duration) error {
	return v.changeHistory(ctx, keep, false)
}

func (v *Volume) changeHistory(ctx context.Context, keep time.Duration, shorten bool) error {
	v.settingHistory.Lock()
	defer v.settingHistory.Unlock()
	engine, err := v.Served()
	if err != nil {
		return err
	}
	delay := api.CallerOf(ctx).DeletionDelay
	if !shorten || delay > 0 { // only a served volume knows its window
		if err := engine.Serving(); err != nil {
			return err
		}
	}
	switch old := engine.History().Keep; {
	case !shorten && keep <= old:
		return nil
	case delay > 0 && keep < old:
		return v.deferHistory(keep, v.set.opt.Clock.Latest().Add(delay))
	case shorten && !v.Entry().Deferred.HistoryAt.IsZero():
		if err := v.deferHistory(0, time.Time{}); err != nil {
			return err
		}
	}
	return v.storeHistory(ctx, engine, keep)
}

func (v *Volume) storeHistory(ctx context.Context, engine *cache.Volume, keep time.Duration) error {
	old := engine.History().Keep
	if err := engine.SetHistory(ctx, keep); err != nil || keep == old {
		return err
	}
	severity, text := "info", "volume %s keeps a history of "+units.FormatDuration(keep)
	if keep == 0 {
		text = "volume %s keeps no history"
	}
	if keep < old {
		severity, text = "warning", text+"; older states are discarded"
	}
	v.set.opt.Events.Emit(severity, "history_changed", v.ID, fmt.Sprintf(text, v.Name()))
	return nil
}

// APIHistory is the API's view of a window that ends at the given time.
func APIHistory(w cache.HistoryWindow, end time.Time) api.HistoryWindow {
	if w.Keep == 0 {
		return api.HistoryWindow{}
	}
	return api.HistoryWindow{Seconds: w.Keep.Seconds(), Start: w.Start.UTC(), End: end.UTC(), ClockStepped: w.ClockStepped}
}
