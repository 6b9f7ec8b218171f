package volumes

import (
	"context"
	"errors"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/admin/base"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// VerifyVolume implements api.Verifier.
func (a *Service) VerifyVolume(ctx context.Context, name string) (api.Verification, error) {
	var result cache.Verification
	err := a.checkDamage(name, "verify", func(v *cache.Volume, entry *catalog.Volume) (err error) {
		ctx, finish := a.opt.Fleet.Operations.StartReading(ctx, "verify", entry)
		if err = a.repairRecords(ctx, v, entry); err == nil {
			result, err = v.Verify(ctx)
		}
		finish(err)
		return err
	})
	out := api.Verification{Objects: result.Objects, Damaged: volume.APIDamaged(result.Damaged), DamagedSnapshots: map[string]string{}}
	for _, s := range result.DamagedSnapshots {
		out.DamagedSnapshots[s.Name] = s.Reason
	}
	return out, err
}

// AcceptLoss implements api.Verifier.
func (a *Service) AcceptLoss(ctx context.Context, name string) ([]api.DamagedObject, error) {
	var lost []cache.DamagedObject
	err := a.checkDamage(name, "accept the loss in", func(v *cache.Volume, _ *catalog.Volume) (err error) {
		lost, err = v.AcceptLoss(ctx)
		return err
	})
	return volume.APIDamaged(lost), err
}

// repairRecords stores a volume's wrapped key, settings and disk identity again if they are lost.
func (a *Service) repairRecords(ctx context.Context, v *cache.Volume, entry *catalog.Volume) error {
	if err := v.CheckOwner(ctx); err != nil && !errors.Is(err, objectstore.ErrCorrupt) && !errors.Is(err, objectstore.ErrNotFound) {
		return err
	}
	if err := v.RepairRecords(ctx); err != nil {
		return err
	}
	bucket := v.Status().Config.Bucket
	disk, err := volumelog.ReadDisk(ctx, bucket, entry.ID)
	current := disk.Identity == entry.Identity && (!disk.Incomplete || entry.InFirstImport())
	if !errors.Is(err, objectstore.ErrCorrupt) && (err != nil || current) {
		return err
	}
	term, err := v.Term()
	if err == nil {
		err = term.PutDisk(ctx, bucket, entry.ID, volumelog.Disk{Identity: entry.Identity})
	}
	if err == nil {
		a.opt.Events.Emit("warning", "bucket_repaired", entry.ID, "the disk identity or the end of the import was missing or corrupt, and has been stored again")
	}
	return err
}

// checkDamage calls f with the named volume, and explains its error.
func (a *Service) checkDamage(name, action string, f func(*cache.Volume, *catalog.Volume) error) error {
	v, err := a.opt.VolumeByName(name)
	if err != nil {
		return err
	}
	engine, err := v.Served()
	if err != nil {
		return err
	}
	if err := f(engine, v.Entry()); errors.Is(err, cache.ErrBucketDamaged) {
		return rules.Conflict(`cannot %s volume %s: %w: put the object back, for example from a mirror with "isergate bucket copy", or switch to a mirror; `+
			"as a last resort, delete the volume with --lost and restore it with --allow-loss", action, v.Name(), err).Because(api.ReasonBucketDamaged)
	} else if err != nil {
		return api.Errorf(api.CodeUnavailable, "cannot %s volume %s: %w%s", action, v.Name(), base.ExplainStandby(v, err), fencedHint(v))
	}
	return nil
}
