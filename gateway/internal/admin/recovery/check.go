// Package recovery proves that volumes can be restored from their buckets and mirrors. A volume's
// owner runs the check, on request or when it is due, and keeps the result in the health ledger.
package recovery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/health"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/mirrors"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	watermarkWait = 5 * time.Second // for a new owner to compare a mirror with its source
	maxDetail     = 500             // characters

	// For how long one read of the site's record serves the checks of further volumes.
	requestedRecordAge = 5 * time.Second
	automaticRecordAge = time.Hour
)

// Options of a Service.
type Options struct {
	*base.Node
	Mirrors *mirrors.Service
	Ledger  *health.Ledger
	// VerifyRecord is standby.Recorder.Verify.
	VerifyRecord func(ctx context.Context, url string, maxAge time.Duration) error
}

// Service implements api.RecoveryService.
type Service struct{ opt Options }

// Init must precede every other call.
func (a *Service) Init(o Options) { a.opt = o }

// Recovery implements api.RecoveryService.
func (a *Service) Recovery(context.Context) ([]api.VolumeRecovery, error) {
	state, all := a.opt.Catalog.State(), []api.VolumeRecovery{}
	for i := range state.Volumes {
		if v := &state.Volumes[i]; rules.Allows(v, rules.CheckRecovery) {
			all = append(all, api.VolumeRecovery{UUID: v.ID.String(), Name: v.Name, Checks: a.opt.Ledger.Recovery(&state, v)})
		}
	}
	slices.SortFunc(all, func(x, y api.VolumeRecovery) int { return cmp.Compare(x.Name, y.Name) })
	return all, nil
}

// CheckRecovery implements api.RecoveryService.
func (a *Service) CheckRecovery(ctx context.Context, name string) (api.VolumeRecovery, error) {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return api.VolumeRecovery{}, err
	}
	checks, err := a.check(meter.WithOnce(ctx), v, math.MaxInt64, requestedRecordAge)
	return api.VolumeRecovery{UUID: v.ID.String(), Name: v.Name(), Checks: checks}, err
}

// checkable returns why this node cannot check a volume. It can check a locked one.
func checkable(v *volume.Volume) error {
	if err := rules.Allow(v.Entry(), rules.CheckRecovery); err != nil {
		return err
	}
	switch s := v.Status(); s.State {
	case cache.StateAvailable, cache.StateDegraded, cache.StateLocked:
		return nil
	default:
		return api.Errorf(api.CodeUnavailable, `cannot check volume %s, which is not served (%s): see "isergate volume show"`, v.Name(), cmp.Or(s.Reason, string(s.State)))
	}
}

// check tries each source with up to limit requests, and records the results. It returns them even
// if they cannot be recorded, as below format level 5.
func (a *Service) check(ctx context.Context, v *volume.Volume, limit int64, recordAge time.Duration) ([]api.RecoveryCheck, error) {
	engine, err := v.Served()
	if err = cmp.Or(err, checkable(v)); err != nil {
		return nil, err
	}
	state, entry := a.opt.Catalog.State(), v.Entry()
	checks := a.opt.Ledger.Recovery(&state, entry)
	for i, last := range checks {
		ctx, url := meter.WithJob(ctx, meter.Recovery), entry.Bucket
		if m := state.Mirror(last.Mirror); m != nil {
			url = m.URL
		}
		checks[i] = a.checkSource(ctx, engine, last, limit, func() error { return a.opt.VerifyRecord(ctx, url, recordAge) })
	}
	if err := cmp.Or(ctx.Err(), checkable(v)); err != nil || rules.Require(&state, rules.RecoveryRecords) != nil {
		return checks, err
	}
	ctx, cancel := context.WithTimeout(ctx, base.DecideWithin)
	defer cancel()
	return checks, a.opt.Ledger.RecordRecovery(ctx, &state, entry, checks, func(id uuid.UUID) bool {
		now := a.opt.Catalog.State()
		return now.VolumeByID(id) != nil
	})
}

func (a *Service) checkSource(ctx context.Context, v *cache.Volume, last api.RecoveryCheck, limit int64, verifyRecord func() error) api.RecoveryCheck {
	c := api.RecoveryCheck{Mirror: last.Mirror, Result: api.RecoveryEmpty, Checked: time.Now().UTC(), Proved: last.Proved}
	pending := v.Status().DirtyBytes
	uploaded := v.Uploaded().Receipt(v.ID())
	if uploaded.Position.IsZero() {
		c.Detail = exceptions(pending, false)
		return c
	}
	var trial cache.RestoreTrial
	var err error
	b, explain := &reader{limit: limit}, error.Error
	if c.Mirror == "" {
		b.Bucket = v.Status().Config.Bucket
		trial, err = v.TryRestore(ctx, b, uploaded)
	} else if m := a.opt.Mirrors.Find(c.Mirror); m == nil {
		err = errors.New("the mirror is not running on the volume's owner: retry")
	} else {
		b.Bucket, explain = m.To, func(err error) string { return a.opt.Mirrors.Explain(m, err) }
		trial, err = tryMirror(ctx, v, m, b, !last.Proved.IsZero())
	}
	if err == nil {
		err, explain = verifyRecord(), error.Error
	}
	c.Sampled, c.Compared, c.Requests = trial.Sampled, trial.Compared, min(b.requests.Load(), limit)
	switch {
	case err == nil:
		c.Result, c.Proved, c.Detail = api.RecoveryProved, c.Checked, exceptions(pending, trial.AcceptedLoss)
		return c
	case errors.Is(err, cache.ErrNotRestorable), errors.Is(err, objectstore.ErrNoBucket), errors.Is(err, standby.ErrRecordDamaged):
		c.Result = api.RecoveryFailed
	default:
		c.Result = api.RecoveryInconclusive
	}
	if errors.As(err, new(storeError)) && !errors.Is(err, objectstore.ErrCorrupt) { // that names the key
		err = errors.New(buckets.Explain(b.URL(), err))
	}
	c.Detail = fmt.Sprintf("%.*s", maxDetail, prefixes.Replace(explain(err)))
	return c
}

// exceptions names what a check that has not failed does not cover.
func exceptions(pendingBytes int64, acceptedLoss bool) string {
	var parts []string
	if acceptedLoss {
		parts = append(parts, "except for an accepted loss, for which a restore needs --allow-loss")
	}
	if pendingBytes > 0 {
		parts = append(parts, fmt.Sprintf("excludes %s of writes that were awaiting upload", units.Size(pendingBytes).Human()))
	}
	return strings.Join(parts, "; ")
}

// prefixes removes the parts of an error that the result already states.
var prefixes = strings.NewReplacer(cache.ErrNotRestorable.Error()+": ", "", volumelog.ErrBadCopy.Error()+": ", "",
	strings.TrimPrefix(volumelog.ErrBadCopy.Error(), "volumelog: ")+": ", "", "volumelog: ", "", "objectstore: ", "")

// tryMirror holds a mirror to its own watermark, so lag is no failure.
func tryMirror(ctx context.Context, v *cache.Volume, m *mirror.Mirror, b *reader, provedBefore bool) (cache.RestoreTrial, error) {
	held, known := m.Receipt(v.ID())
	if !known && m.Err() == nil {
		waiting, cancel := context.WithTimeout(ctx, watermarkWait)
		defer cancel()
		for !known && m.Status(v.ID()).State != mirror.Diverged && backoff.Sleep(waiting, watermarkWait/50) == nil {
			held, known = m.Receipt(v.ID())
		}
	}
	switch status := m.Status(v.ID()); {
	case status.State == mirror.Diverged:
		return cache.RestoreTrial{}, fmt.Errorf("%w: %w", cache.ErrNotRestorable, status.Err)
	case known:
		if trial, err := v.TryRestore(ctx, b, held); provedBefore || !errors.Is(err, volumelog.ErrImportUnfinished) {
			return trial, err
		}
	case provedBefore: // no update makes a complete copy unrestorable
		if _, err := v.TryRestore(ctx, b, volumelog.Receipt{Volume: v.ID(), Position: v.Uploaded().Position}); err != nil {
			return cache.RestoreTrial{}, err
		}
	}
	return cache.RestoreTrial{}, cmp.Or(m.Err(), errors.New(`the mirror is still being copied or compared: run "isergate mirror wait" first`))
}
