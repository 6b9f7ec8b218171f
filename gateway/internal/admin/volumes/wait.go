package volumes

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/gateway/units"
)

// defaultWait bounds a persistence barrier that names no time.
const defaultWait = time.Minute

// WaitVolume implements api.Service.
func (a *Service) WaitVolume(ctx context.Context, name string, r api.WaitVolume) (api.Volume, error) {
	level, err := cache.ParseLevel(r.Level)
	if err != nil {
		return api.Volume{}, rules.Invalid("%w", err)
	}
	if level == cache.Quorum && !a.opt.Ownership.Replicated() {
		return api.Volume{}, rules.Invalid("level quorum needs a cluster, and this node has none: use local or object")
	}
	timeout := defaultWait
	if r.TimeoutSeconds < 0 || r.TimeoutSeconds > 7*24*3600 {
		return api.Volume{}, rules.Invalid("invalid timeout of %g seconds: use 0 to one week", r.TimeoutSeconds)
	} else if r.TimeoutSeconds > 0 {
		timeout = time.Duration(r.TimeoutSeconds * float64(time.Second))
	}
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return api.Volume{}, err
	}
	engine, err := v.Served()
	if err != nil {
		return api.Volume{}, err
	}
	waiting, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	_ = v.StoreHolds(waiting) // so that they are uploaded too; its worker retries a failure
	if level != cache.Object {
		err = engine.Wait(waiting, level)
	} else if err = engine.WaitRestorable(waiting); err == nil {
		a.opt.Buckets.Ask(waiting, v.Entry().Bucket) // if nothing was dirty, nobody asked it
		err = a.CheckOwners(waiting, v)
	}
	state := a.opt.Catalog.State()
	if err == nil {
		return v.Describe(&state), nil
	}
	if errors.Is(err, cache.ErrBucketDamaged) {
		return api.Volume{}, rules.Conflict("volume %s: %w: see \"isergate volume verify %s\"", v.Name(), err, v.Name()).Because(api.ReasonBucketDamaged)
	}
	if errors.Is(err, context.DeadlineExceeded) && ctx.Err() == nil {
		d := v.Describe(&state)
		why := ""
		if limited := a.limited(); level == cache.Quorum && !d.ContractMet {
			why = ": " + d.Reason
		} else if d.LastObjectError != "" {
			why = ": " + d.LastObjectError
		} else if limited != "" && level == cache.Object {
			why = ": " + limited
		}
		return api.Volume{}, api.Errorf(api.CodeTimeout, "volume %s did not reach level %s in %s, with %s remaining%s", v.Name(), level, timeout, units.Size(d.DirtyBytes).Human(), why)
	}
	return api.Volume{}, fmt.Errorf("volume %s: %w%s", v.Name(), base.ExplainStandby(v, err), fencedHint(v))
}

// fencedHint says where it is said how a volume that is fenced is taken back; it is empty for others.
func fencedHint(v *volume.Volume) string {
	if v.Status().State != cache.StateFenced {
		return ""
	}
	return fmt.Sprintf("; for steps to take volume %s back, run: isergate volume show %s", v.Name(), v.Name())
}

func (a *Service) fencedHints() (hints string) {
	for _, v := range a.opt.Volumes.All() {
		hints += fencedHint(v)
	}
	return hints
}

// recordWait bounds how long a drain tries to store the site's record.
const recordWait = 5 * time.Second

// Drain implements api.Service.
func (a *Service) Drain(ctx context.Context) error {
	total := a.dirtyBytes()
	finish := a.opt.Fleet.Operations.Start(api.Operation{Kind: "drain", Total: total}, func() int64 { return max(0, total-a.dirtyBytes()) })
	err := a.opt.Engine.Drain(ctx)
	finish(err)
	if errors.Is(err, cache.ErrKept) {
		return api.Errorf(api.CodeUnavailable, "all acknowledged writes are in the buckets, but the journal was not emptied: %w", err)
	} else if err != nil {
		return api.Errorf(api.CodeUnavailable, "some writes were not uploaded: %w%s", err, a.fencedHints())
	}
	used := a.opt.Buckets.InUse(a.opt.Catalog.State()) // if nothing was dirty, nobody asked them
	fleet.ForAll(used, len(used), func(_ int, b api.BucketUse) { a.opt.Buckets.Ask(ctx, b.URL) })
	if err := a.CheckOwners(ctx, a.opt.Volumes.All()...); err != nil {
		return api.Errorf(api.CodeUnavailable, "%w%s", err, a.fencedHints())
	}
	ctx, cancel := context.WithTimeout(ctx, recordWait)
	defer cancel()
	if err := a.opt.UpdateRecord(ctx); err != nil { // a drain promises only the writes
		a.opt.Logger.Warn("cannot store the site's record after a drain, so a rebuild may lack recent changes", "err", err)
	}
	a.opt.Events.Emit("info", "drained", uuid.Nil, "all acknowledged writes are in the buckets")
	return nil
}

// limited says that destage is slow because it has to be, if it has to.
func (a *Service) limited() string {
	limit := a.opt.Destage().At(time.Now())
	switch {
	case limit.Rate == 0:
		return ""
	case limit.Window == "":
		return fmt.Sprintf("destage is limited to %s by the configuration (destage.rate)", limit.Rate)
	}
	return fmt.Sprintf("destage is limited to %s until %s by the configuration (destage.windows: %s)", limit.Rate, limit.Until.Format("Mon 15:04 MST"), limit.Window)
}

func (a *Service) dirtyBytes() (sum int64) {
	for _, v := range a.opt.Volumes.All() {
		sum += v.Status().DirtyBytes
	}
	return sum
}
