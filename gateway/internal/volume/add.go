package volume

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// addEntry lists a volume, unless its name or UUID is taken or a limit is reached.
func addEntry(s *catalog.State, entry catalog.Volume) error {
	err := checkNew(s, entry)
	if err == nil && s.Volume(entry.Name) != nil { // an import was interrupted after the caller had freed the name
		err = errNameTaken(entry.Name)
	}
	if err == nil {
		s.Volumes = append(s.Volumes, entry)
	}
	return err
}

func checkNew(s *catalog.State, entry catalog.Volume) error {
	if other := s.VolumeByID(entry.ID); other != nil {
		return api.Errorf(api.CodeConflict, "volume %s already exists here as %q: for a second disk, clone it or restore at another site; to replace it, unmap and delete it first", entry.ID, other.Name).Because(api.ReasonAlreadyExists)
	}
	if other := rules.NameHolder(s, entry.Name); other != nil && (other.Importing() || other.Deleting != nil) {
		return api.Errorf(api.CodeConflict, "volume %q already exists, and is being imported or deleted: wait for that, delete it, or choose another name", entry.Name).Because(api.ReasonAlreadyExists)
	} else if other != nil {
		return errNameTaken(entry.Name)
	}
	if entry.Trashed() && !s.TrashCounts() { // a promotion brings deleted volumes too
		return rules.TrashLimit(s).Admit()
	}
	return rules.VolumeLimit(s).Admit()
}

func errNameTaken(name string) error {
	return api.Errorf(api.CodeConflict, "volume %q already exists: choose another name", name).Because(api.ReasonAlreadyExists)
}

// reserve keeps other requests on this node from taking the entry's name or UUID until release.
func (s *Set) reserve(entry catalog.Volume) (release func(), err error) {
	s.AwaitImportEnd(entry.Name)
	s.mu.Lock()
	defer s.mu.Unlock()
	for id, name := range s.adding {
		if id == entry.ID {
			return nil, api.Errorf(api.CodeConflict, "volume %s is already being restored", id).Because(api.ReasonInProgress)
		}
		if name == entry.Name {
			return nil, errNameTaken(name)
		}
	}
	s.adding[entry.ID] = entry.Name
	return func() {
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.adding, entry.ID)
	}, nil
}

// Create lists a new volume, in one commit with the changes of also. The reconciler then opens it.
// It discards an interrupted plain import of the same name.
func (s *Set) Create(entry catalog.Volume, also func(*catalog.State) error) error {
	release, err := s.reserve(entry)
	if err != nil {
		return err
	}
	defer release()
	var discarded displaced
	if err := s.opt.Ownership.Create(entry.ID, func(state *catalog.State) error {
		discarded = discardImport(state, entry.Name)
		if err := addEntry(state, entry); err != nil {
			return err
		}
		return also(state)
	}); err != nil {
		return err
	}
	reached("create: listed")
	s.announceDisplaced(discarded)
	s.opt.Events.Emit("info", "volume_created", entry.ID, fmt.Sprintf("volume %s of %s was created", entry.Name, units.Size(entry.SizeBytes)))
	s.Reconcile()
	return nil
}

// Restore fences a volume's former owner, loads its map from the bucket, and lists it. The
// reconciler then opens it. Size, block size, policy and holds come from the bucket. A restore that is
// interrupted before the commit leaves the volume whole in the bucket, and can be repeated.
// An Identity in the entry replaces the one in the bucket. Call buckets.Set.Prove first.
func (s *Set) Restore(ctx context.Context, entry catalog.Volume, allowLoss bool) (cache.RestoreReport, error) {
	return s.restore(ctx, entry, Inherited{}, allowLoss)
}

// Promote is Restore for a standby site that takes over.
func (s *Set) Promote(ctx context.Context, entry catalog.Volume, in Inherited) (cache.RestoreReport, error) {
	return s.restore(ctx, entry, in, false)
}

func (s *Set) restore(ctx context.Context, entry catalog.Volume, in Inherited, allowLoss bool) (report cache.RestoreReport, err error) {
	release, err := s.reserve(entry)
	if err != nil {
		return report, err
	}
	defer release()
	if err := s.admit(ctx, entry); err != nil {
		return report, err
	}
	config, err := s.config(ctx, &entry)
	if err != nil {
		return report, api.Errorf(api.CodeUnavailable, "%w", err)
	}
	disk, err := s.readDisk(ctx, config.Bucket, &entry, allowLoss, in.FirstImport)
	if err == nil {
		err = admitStoredImport(ctx, new(s.opt.Catalog.State()), config.Bucket, entry.ID)
	}
	if err != nil {
		return report, fmt.Errorf("volume %s was not restored: %w", entry.Name, err)
	}
	engine := s.opt.Engine
	restored, report, err := engine.RestoreWith(ctx, config, cache.RestoreOptions{AllowLoss: allowLoss, Clustered: s.opt.Ownership.Replicated()})
	if errors.Is(err, objectstore.ErrCorrupt) && !allowLoss && !errors.Is(err, volumelog.ErrNoOrigin) {
		err = fmt.Errorf("%w: put an intact copy of the object back and retry, or restore what is readable with --allow-loss", err)
	}
	if err != nil {
		return report, fmt.Errorf("volume %s was not restored: %w", entry.Name, buckets.Refusal(entry.ID, err))
	}
	if disk.Incomplete {
		report.Loss = strings.TrimPrefix(report.Loss+"; the bucket has no record of the import's end, so the image may be incomplete", "; ")
		report.Gap = report.Loss
	}
	reached("restore: loaded")
	entry.SizeBytes, entry.BlockSize = report.SizeBytes, report.BlockSize
	settings.RestorePolicy(new(s.opt.Catalog.State()), &entry, report, s.opt.Ownership.Replicated())
	entry.Compress, entry.Encrypted = report.Compress && engine.FormatLevel() >= volumelog.Format3, report.Encrypted
	snapshots := in.apply(new(s.opt.Catalog.State()), &entry, restored)
	unsupported := inheritImport(new(s.opt.Catalog.State()), &entry, restored)
	if in.FirstImport && disk.Incomplete {
		adoptImport(new(s.opt.Catalog.State()), &entry, restored)
	}
	epoch, err := engine.Detach(ctx, entry.ID)
	err = cmp.Or(err, unsupported)
	recordsDisk := disk.Incomplete || engine.FormatLevel() >= volumelog.Format3
	if err == nil && recordsDisk { // even if unchanged: it overrides a former owner's late record
		term := volumelog.Term{Epoch: report.Epoch, Generation: report.Generation, Open: true}
		err = term.PutDisk(ctx, config.Bucket, entry.ID, volumelog.Disk{Identity: entry.Identity, Incomplete: entry.InFirstImport()})
	}
	if err == nil { // the store may have changed since the caller's proof
		err = s.opt.Buckets.Prove(ctx, entry.Bucket)
	}
	if err == nil {
		err = s.freeName(entry.Name)
	}
	if err == nil {
		reached("restore: detached")
		err = s.opt.Ownership.Import(entry, epoch, snapshots...)
	}
	if errors.Is(err, catalog.ErrUncertain) { // it may be listed, and need the loaded map
		return report, err
	}
	if err != nil {
		err = fmt.Errorf("volume %s was not restored, but its former owner is already fenced: %w", entry.Name, err)
		return report, errors.Join(err, engine.Forget(context.WithoutCancel(ctx), entry.ID, nil, false))
	}
	reached("restore: listed")
	s.announceRestore(entry, report)
	s.Reconcile()
	return report, nil
}

// readDisk refuses an unfinished copy or import, and gives an entry without an identity the stored one.
func (s *Set) readDisk(ctx context.Context, bucket objectstore.Bucket, entry *catalog.Volume, allowLoss, allowImport bool) (volumelog.Disk, error) {
	var waived []error
	if allowLoss {
		waived = append(waived, volumelog.ErrCopyUnfinished)
	}
	if allowLoss || allowImport {
		waived = append(waived, volumelog.ErrImportUnfinished)
	}
	if entry.Identity != uuid.Nil {
		waived = append(waived, volumelog.ErrDiskUnreadable)
	}
	disk, err := buckets.CheckBeforeRestore(ctx, bucket, entry.ID, waived...)
	if entry.Identity = cmp.Or(entry.Identity, disk.Identity); err == nil && entry.Identity != uuid.Nil {
		err = rules.Require(new(s.opt.Catalog.State()), rules.NewIdentity)
	}
	return disk, err
}

// admit refuses a restore that could not be committed, before anything is fenced. It waits until
// an earlier copy of the volume has been dropped.
func (s *Set) admit(ctx context.Context, entry catalog.Volume) error {
	if err := s.Refresh(); err != nil {
		return err
	}
	if err := cmp.Or(checkNew(new(s.opt.Catalog.State()), entry), s.opt.Ownership.CheckOwnable(entry.ID)); err != nil {
		return err
	}
	return s.await(ctx, func() bool {
		s.mu.RLock()
		defer s.mu.RUnlock()
		return s.leaving[entry.ID] == nil
	})
}

func (s *Set) announceRestore(entry catalog.Volume, report cache.RestoreReport) {
	text := fmt.Sprintf("volume %s was restored at LSN %d", entry.Name, report.LSN)
	if !report.Time.IsZero() {
		text += " of " + report.Time.UTC().Format(time.RFC3339)
	}
	text += fmt.Sprintf(", generation %d", report.Generation)
	if report.Gap != "" {
		text += ": " + report.Gap
	}
	if report.PolicyWarning != "" {
		text += "; " + report.PolicyWarning
	}
	s.opt.Events.Emit("warning", "volume_restored", entry.ID, text)
}
