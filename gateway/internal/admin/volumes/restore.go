package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/importpass"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// RestoreVolume implements api.Service: it takes a volume over from its bucket, with a
// new epoch above all that the bucket knows and a new generation.
func (a *Service) RestoreVolume(ctx context.Context, r api.RestoreVolume) (api.Restored, error) {
	bucket, url, err := a.OpenSource(ctx, r.From)
	if err != nil {
		return api.Restored{}, err
	}
	found, err := a.FindInBucket(ctx, bucket, r.Volume)
	named, _ := uuid.Parse(r.Volume)
	if found.Name == "" && named != uuid.Nil && !r.AllowLoss { // a copy or an import may have stopped before the log
		_, refusal := buckets.CheckRecords(ctx, bucket, named, volumelog.ErrDiskUnreadable)
		err = cmp.Or(refusal, err)
	}
	if err == nil {
		err = a.CheckReadable(ctx, found)
	}
	if err != nil {
		return api.Restored{}, err
	}
	if local, stale := a.staleCopy(ctx, found); stale {
		return api.Restored{}, a.refuseStale(ctx, local, url)
	}
	name := cmp.Or(r.As, found.Name)
	if err := catalog.CheckVolumeName(name); err != nil {
		return api.Restored{}, rules.Invalid("%w: choose one with --as", err)
	}
	if err := a.opt.Stores.AdmitRestore(ctx, bucket, url, found.ID, r.Force); err != nil {
		return api.Restored{}, err
	}
	if err := a.opt.Buckets.Prove(ctx, url); err != nil {
		return api.Restored{}, fmt.Errorf("volume %s was not restored: %w", name, err)
	}
	entry := catalog.Volume{ID: found.ID, Name: name, Bucket: url, Created: time.Now().UTC()}
	if r.NewIdentity {
		entry.Identity = uuid.New()
	}
	ctx, finish := a.opt.Fleet.Operations.StartReading(ctx, "restore", &entry)
	report, err := a.opt.Volumes.Restore(ctx, entry, r.AllowLoss)
	finish(err)
	if api.ReasonOf(err) == api.ReasonImportUnfinished {
		err = fmt.Errorf("%w, and %s", err, importpass.PurgeAdvice(buckets.Quote(url), entry.ID))
	}
	if err != nil {
		return api.Restored{}, err
	}
	if r.AllowLoss { // the operator has accepted an unfinished copy as it is
		if err := volumelog.UnmarkIncomplete(ctx, bucket, entry.ID); err != nil {
			a.opt.Logger.Warn("cannot remove the mark of an incomplete copy", "volume", name, "err", err)
		}
	}
	v, err := a.opt.AwaitServed(ctx, entry.ID)
	return apiRestored(v, report), err
}

func apiRestored(v api.Volume, r cache.RestoreReport) api.Restored {
	return api.Restored{
		Volume: v, LSN: uint64(r.LSN), Time: r.Time.UTC(), Epoch: r.Epoch, Generation: r.Generation, Objects: r.Objects,
		Gap: r.Gap, BeyondCut: r.BeyondCut, Loss: r.Loss, PolicyWarning: r.PolicyWarning,
	}
}

// FindInBucket returns the one volume of a bucket that has that name or UUID.
func (a *Service) FindInBucket(ctx context.Context, bucket objectstore.Bucket, name string) (volumelog.VolumeInfo, error) {
	found, err := volumelog.Find(ctx, bucket, name)
	switch {
	case err == nil:
		return found, nil
	case errors.Is(err, volumelog.ErrPurged):
		return found, rules.NotFound("cannot restore %s: %w", name, err)
	case errors.Is(err, volumelog.ErrNoVolume):
		return found, rules.NotFound("there is no volume %q in %s: see \"isergate bucket inspect %s\"", name, bucket.URL(), buckets.Quote(bucket.URL())).Because(api.ReasonVolumeNotFound)
	case errors.Is(err, volumelog.ErrAmbiguous):
		return found, rules.Conflict("several volumes in %s are named %q, because a deleted volume keeps its name: name it by its UUID%s",
			bucket.URL(), name, a.listNamesakes(ctx, bucket, name))
	}
	return found, api.Errorf(api.CodeUnavailable, "%w", buckets.Advised(err))
}

// listNamesakes returns a line for each volume of that name, beginning with the one used last.
func (a *Service) listNamesakes(ctx context.Context, bucket objectstore.Bucket, name string) string {
	all, err := volumelog.Scan(ctx, bucket, nil)
	if err != nil {
		return `; see "isergate bucket inspect"`
	}
	all = slices.DeleteFunc(all, func(v volumelog.VolumeInfo) bool { return v.Name != name })
	slices.SortFunc(all, func(x, y volumelog.VolumeInfo) int { return lastUsed(y).Compare(lastUsed(x)) })
	state, lines := a.opt.Catalog.State(), make([]string, len(all))
	for i, v := range all {
		used := "never written"
		if !v.Time.IsZero() {
			used = "last write " + v.Time.UTC().Format(time.RFC3339)
		} else if at := lastUsed(v); !at.IsZero() {
			used += ", last used " + at.UTC().Format(time.RFC3339)
		}
		lines[i] = fmt.Sprintf("%s: %s, %s", v.ID, units.Size(v.SizeBytes).Human(), used)
		if own := state.VolumeByID(v.ID); own != nil {
			lines[i] += "; this site has it as " + own.Name
		}
	}
	return units.Lines(lines)
}

// ParseSource parses the value of --from.
func (a *Service) ParseSource(from string) (objectstore.Location, error) {
	state := a.opt.Catalog.State()
	if m := state.Mirror(from); m != nil {
		return objectstore.Location{}, rules.Invalid("--from takes a URL, not the name of a mirror: use --from %s", buckets.Quote(m.URL))
	}
	location, err := objectstore.ParseURL(from)
	if err != nil {
		return location, rules.Invalid("--from: %w", err)
	}
	return location, nil
}

// OpenSource opens an existing bucket to restore from, and returns its canonical URL.
func (a *Service) OpenSource(ctx context.Context, from string) (objectstore.Bucket, string, error) {
	location, err := a.ParseSource(from)
	if err != nil {
		return nil, "", err
	}
	if err := buckets.CheckExists(location); err != nil {
		return nil, "", err
	}
	bucket, err := a.opt.Buckets.Open(ctx, from)
	if err != nil {
		return nil, "", api.Errorf(api.CodeUnavailable, "%w", err)
	}
	return bucket, location.String(), buckets.CheckLayout(ctx, bucket)
}

// Restorable implements api.SiteService. Of volumes that share a name, such as a deleted one and
// its successor, the one used last keeps it. The others get the start of their UUID appended.
func (a *Service) Restorable(ctx context.Context, from string) ([]api.RestoreVolume, error) {
	bucket, url, err := a.OpenSource(ctx, from)
	if err != nil {
		return nil, err
	}
	report, finish := a.opt.Fleet.Operations.StartCounting("bucket_scan", "volumes")
	found, err := volumelog.Scan(ctx, bucket, report)
	if err == nil {
		found, err = volumelog.WithUncopied(ctx, bucket, found) // so that their restore fails
	}
	finish(err)
	if err != nil {
		return nil, api.Errorf(api.CodeUnavailable, "%w", buckets.Advised(err))
	}
	if len(found) == 0 {
		return nil, rules.NotFound("no volumes in %s: check the URL and its prefix", url)
	}
	slices.SortFunc(found, func(x, y volumelog.VolumeInfo) int { return lastUsed(y).Compare(lastUsed(x)) })
	state, taken, out := a.opt.Catalog.State(), map[string]bool{}, []api.RestoreVolume{}
	for _, v := range found {
		if state.VolumeByID(v.ID) != nil {
			if local, stale := a.staleCopy(ctx, v); stale {
				out = append(out, api.RestoreVolume{From: url, Volume: local.UUID, As: local.Name})
			}
			continue
		}
		name := cmp.Or(v.Name, "unnamed")
		if rules.NameHolder(&state, name) != nil || taken[name] {
			name = fmt.Sprintf("%.55s-%.8s", name, v.ID)
		}
		taken[name] = true
		out = append(out, api.RestoreVolume{From: url, Volume: v.ID.String(), As: name})
	}
	return out, nil
}

func lastUsed(v volumelog.VolumeInfo) time.Time {
	if v.Settings != nil && v.Settings.Time.After(v.Time) {
		return v.Settings.Time
	}
	return v.Time
}

// CheckReadable refuses, before anything is fenced, a stored volume that some node could not read.
func (a *Service) CheckReadable(ctx context.Context, stored volumelog.VolumeInfo) error {
	if stored.Format >= volumelog.Format3 || stored.Encrypted {
		if err := a.opt.Volumes.Require(rules.Format3Volume(stored.Name)); err != nil {
			return err
		}
	}
	if stored.MasterKey != "" {
		if err := a.opt.Stores.RequireKey(ctx, stored.MasterKey); err != nil {
			return fmt.Errorf("volume %q is encrypted: %w", stored.Name, err)
		}
	}
	return nil
}
