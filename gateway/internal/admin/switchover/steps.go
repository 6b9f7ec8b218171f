package switchover

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The steps on one volume. The node that follows it promotes it, and its owner does the others.
const (
	stepPromote  = "promote"
	stepUpload   = "upload"   // bring its writes to the bucket
	stepHandOver = "handover" // stop it, upload again and release it
	stepCompare  = "compare"  // with its history in the bucket
	stepAge      = "age"      // tell whether its disks are older than the bucket
	stepAccess   = "access"   // of a node, not a volume: check its keys and permissions
	stepYield    = "yield"    // release it to the site that has taken it over
)

const (
	// parallelSteps keeps the requests of three nodes busy while some steps do local work.
	parallelSteps  = 4 * api.RestoreParallel
	formerHomeWait = 30 * time.Second // for a bucket that the volumes are leaving
)

// stepModes covers the owner's steps. Only the first reply to stepYield says what was set aside.
var stepModes = map[string]fleet.Mode{stepUpload: fleet.Wait, stepHandOver: fleet.Wait, stepCompare: fleet.Repeatable, stepYield: fleet.Once}

type stepOutcome struct {
	api.StandbyStepResult
	err error
}

// stepVolumes runs a step for each volume, and returns the first failure too. A failure stops no other.
func (a *Service) stepVolumes(ctx context.Context, volumes []standby.Volume, step api.StandbyStep) ([]stepOutcome, error) {
	outcomes, alive := make([]stepOutcome, len(volumes)), a.standbyNodes(true)
	fleet.ForAll(volumes, parallelSteps, func(i int, v standby.Volume) {
		o, r := &outcomes[i], step
		entry, _ := json.Marshal(v) // it was decoded from JSON, or comes from the catalogue
		r.Volume, r.Entry = v.ID.String(), string(entry)
		call := func(ctx context.Context, n fleet.Node) (err error) {
			if err = ctx.Err(); err == nil {
				o.StandbyStepResult, err = n.StandbyStep(ctx, r)
			}
			if r.Step == stepHandOver && api.ReasonOf(err) == api.ReasonVolumeNotFound {
				return nil // the previous owner released it, and its reply was lost
			}
			return err
		}
		if r.Step == stepPromote {
			o.err = call(ctx, a.opt.Fleet.AtNode(standby.NodeOf(v.ID, alive)))
		} else {
			o.err = a.opt.Fleet.AtOwner(ctx, v.ID, stepModes[r.Step], call)
		}
	})
	for i, o := range outcomes {
		if o.err != nil {
			return outcomes, fmt.Errorf("volume %s: %w", volumes[i].Name, o.err)
		}
	}
	return outcomes, a.opt.Volumes.Refresh()
}

// StandbyStep implements api.StandbyService. A step that changes the catalogue needs the role that
// its command has committed.
func (a *Service) StandbyStep(ctx context.Context, r api.StandbyStep) (out api.StandbyStepResult, err error) {
	if r.Step == stepAge {
		return a.compareAge(ctx, r)
	}
	if err := a.opt.Volumes.Refresh(); err != nil {
		return out, err
	}
	site := a.opt.Catalog.State().Standby
	role, changes := map[string]catalog.Role{stepPromote: catalog.Promoting, stepHandOver: catalog.HandingOver, stepYield: catalog.Following}[r.Step]
	if changes && (site.Role != role || site.URL != r.URL) {
		return out, rules.Conflict("step %s is refused, because the site's role has changed", r.Step)
	}
	if r.Step == stepPromote {
		return a.promoteVolume(ctx, r)
	}
	if r.Step == stepAccess {
		return api.StandbyStepResult{Warnings: a.checkAccess(ctx, site.URL)}, nil
	}
	v, err := a.opt.Lookup(r.Volume)
	if err != nil {
		return out, err
	}
	engine, err := v.Served()
	if err != nil {
		return out, err
	}
	switch r.Step {
	case stepUpload:
		if err := a.opt.VolumeVerbs.CheckOwners(ctx, v); err != nil {
			return out, rules.Conflict("%w", err)
		}
		if err = engine.Wait(ctx, cache.Object); err == nil {
			_, _, err = a.confirmStored(ctx, v, engine, r.URL)
		}
		return out, err
	case stepHandOver:
		resume, err := engine.Retire(ctx)
		if err != nil {
			return out, err
		}
		receipt, b, err := a.confirmStored(ctx, v, engine, r.URL)
		if state := a.opt.Catalog.State(); err == nil && rules.Require(&state, rules.Receipts) == nil {
			if err = standby.PutReceipt(ctx, b, a.opt.Keys, site.Term, receipt); err != nil {
				err = errBucket(err)
			}
		}
		if err == nil {
			err = v.Release(ctx, site)
		}
		if err != nil {
			resume()
		}
		return out, err
	case stepCompare:
		return a.compare(ctx, engine, r.URL)
	case stepYield:
		return a.yield(ctx, v, engine, site, r)
	}
	return out, rules.Invalid("unknown step %.40q", r.Step)
}

// confirmStored returns a receipt for all that a volume has uploaded, once it has read in the bucket at
// url that a restore would get it.
func (a *Service) confirmStored(ctx context.Context, v *volume.Volume, engine *cache.Volume, url string) (r volumelog.Receipt, _ objectstore.Bucket, _ error) {
	b, err := a.handoverBucket(ctx, catalog.Standby{URL: url, Home: v.Entry().Bucket})
	if err != nil {
		return r, nil, errBucket(err)
	}
	for mismatches := 0; ; {
		if s := engine.Status(); s.State == cache.StateFenced || s.State == cache.StateFailed {
			return r, nil, rules.Conflict(`its state is %s: see "isergate volume show %s"`, s.State, v.Name())
		}
		if r = engine.Uploaded().Receipt(v.ID); r.Writer != (volumelog.Identity{}) { // otherwise it is still opening its log
			if err := a.waitMirrored(ctx, v, url); err != nil {
				return r, nil, err
			}
			var report volumelog.Report
			if report, err = volumelog.Examine(ctx, b, v.ID, volumelog.Need{Through: &r, Depth: volumelog.DepthListing}); err != nil {
				return r, nil, errBucket(err)
			}
			if err = report.LogErr(); err == nil {
				if rules.Allows(v.Entry(), rules.Read) { // otherwise it may be importing
					err = buckets.Refusal(v.ID, report.Err())
				}
				return r, b, err
			}
			if mismatches++; mismatches == 3 { // a collection during the check can cause one
				break
			}
		}
		if err := backoff.Sleep(ctx, 100*time.Millisecond); err != nil {
			return r, nil, err
		}
	}
	remedy := `this site may have the last copy: put the missing objects back, or save it with "isergate volume export"`
	if url != v.Entry().Bucket {
		remedy = `repair the mirror with "isergate mirror wait NAME --verify", or replace it`
	}
	return r, nil, rules.Conflict("%s does not hold what this site has uploaded: %v; %s", api.ReadableURLs(url), err, remedy)
}

func (a *Service) compare(ctx context.Context, engine *cache.Volume, url string) (out api.StandbyStepResult, err error) {
	b, err := a.opt.Buckets.OpenReadOnly(ctx, url)
	if err != nil {
		return out, err
	}
	defer b.Close()
	if _, err := buckets.CheckRecords(ctx, b, engine.ID(), buckets.DiskObstacles...); errors.Is(err, buckets.ErrIncompleteCopy) { // it may lack the fork
		return out, rules.Conflict("its first copy to %s is not finished", api.ReadableURLs(url))
	} else if err != nil {
		return out, err
	}
	c, err := engine.Compare(ctx, b)
	if errors.Is(err, volumelog.ErrPurged) {
		return api.StandbyStepResult{Restored: true, Diverged: true}, nil
	}
	return api.StandbyStepResult{Restored: c.Restored, Diverged: c.Diverged}, err
}

// yield compares again once no command can change the volume any more.
func (a *Service) yield(ctx context.Context, v *volume.Volume, engine *cache.Volume, site catalog.Standby, r api.StandbyStep) (out api.StandbyStepResult, err error) {
	if err := a.opt.FenceVolume(ctx, r.Volume); err != nil {
		return out, err
	}
	switch out, err = a.compare(ctx, engine, r.URL); {
	case err != nil:
		return out, err
	case !out.Restored:
		return out, errNotTakenOver([]string{v.Name()})
	case out.Diverged && !r.SetAside:
		return out, errDiverged([]string{v.Name()})
	case out.Diverged:
		text := "volume " + v.Name() + " had diverged"
		if home := v.Entry().Bucket; home != r.URL {
			uploading, cancel := context.WithTimeout(ctx, formerHomeWait)
			defer cancel()
			_ = engine.Wait(uploading, cache.Object) // the rest is saved below
			text += "; its own history stays in " + home
		}
		dir, err := engine.SetAside(ctx)
		if err != nil {
			return out, err
		} else if dir != "" {
			text += "; its writes that were not uploaded are saved in " + dir + " on node " + a.opt.NodeName(a.opt.Catalog.State().Node)
		}
		out.Warnings = []string{text}
		a.opt.Events.Emit("warning", "volume_set_aside", v.ID, text)
	}
	return out, v.Release(ctx, site)
}

// promoteVolume is a restore that continues from the follower's map.
func (a *Service) promoteVolume(ctx context.Context, r api.StandbyStep) (out api.StandbyStepResult, err error) {
	var x standby.Volume
	if err := json.Unmarshal([]byte(r.Entry), &x); err != nil {
		return out, rules.Invalid("invalid entry: %w", err)
	}
	if a.follower.Apply(); x.Reload {
		if err := a.opt.Engine.DropFollowed(func(id uuid.UUID) bool { return id != x.ID }); err != nil {
			return out, err
		}
	}
	entry := catalog.Volume{ID: x.ID, Name: x.Name, Bucket: r.URL, Created: x.Created, Limits: x.Limits, Trash: x.Trash, Lowered: x.Lowered, Protected: x.Protected}
	if state := a.opt.Catalog.State(); state.Volume(x.Name) != nil {
		entry.Name = fmt.Sprintf("%.55s-%.8s", x.Name, x.ID)
		out.Warnings = append(out.Warnings, fmt.Sprintf("volume %s is named %s here, because its name is taken", x.Name, entry.Name))
	}
	if err := catalog.CheckVolumeName(entry.Name); err != nil {
		return out, rules.Invalid("%w", err)
	}
	report, err := a.opt.Volumes.Promote(urgent(ctx), entry, volume.Inherited{Snapshots: x.Snapshots, Planned: x.Planned, FirstImport: x.FirstImport})
	if errors.Is(err, volumelog.ErrNoVolume) {
		return api.StandbyStepResult{Absent: true}, nil
	}
	if report.Loss != "" { // the import that follows warns of the policy
		out.Warnings = append(out.Warnings, "volume "+entry.Name+": "+report.Loss)
	}
	if out.LSN, out.Generation = uint64(report.LSN), report.Generation; report.LSN > 0 {
		out.LastWrite = report.Time.UTC()
	}
	return out, err
}
