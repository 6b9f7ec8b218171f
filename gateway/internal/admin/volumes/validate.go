package volumes

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/settings"
)

// SettingsSite returns what the validation of settings needs to know of this node.
func (a *Service) SettingsSite() settings.Site {
	c := a.opt.Config.Cache
	return settings.Site{Clustered: a.opt.Ownership.Replicated(), JournalBytes: int64(c.Journal), RecoveryPoint: c.ObjectAge}
}

// EncryptsByDefault returns the encryption.default that is in force.
func (a *Service) EncryptsByDefault() bool { return a.opt.Current().Encryption.Default }

// NewEntry makes the entry of a new volume, with the name and geometry of r and the settings of p.
// The parent is nil unless the volume is a clone.
func (a *Service) NewEntry(ctx context.Context, r api.CreateVolume, p settings.Patch, parent *catalog.Volume) (catalog.Volume, error) {
	entry := catalog.Volume{ID: uuid.New(), Name: r.Name, SizeBytes: r.SizeBytes, BlockSize: cmp.Or(r.BlockSize, 512), Bucket: a.opt.Buckets.Home(), Created: time.Now().UTC()}
	faults := []error{catalog.CheckVolumeName(r.Name)}
	if entry.BlockSize != 512 && entry.BlockSize != 4096 {
		faults = append(faults, fmt.Errorf("block size %d is neither 512 nor 4096", r.BlockSize))
		entry.BlockSize = 1 // every size is a multiple
	}
	if r.Encrypt && r.Unencrypted {
		faults = append(faults, errors.New("encrypt and unencrypted exclude each other"))
	}
	if parent == nil && !r.Unencrypted && a.EncryptsByDefault() { // a clone shares its parent's objects
		p.Encrypt = true
	}
	unsupported := a.opt.Volumes.Require(p.Features()...) // first, because the defaults follow the level
	state := a.opt.Catalog.State()
	faults = append(faults, p.Init(a.SettingsSite(), &state, &entry, parent))
	if r.Target != "" {
		_, err := catalog.CheckName(r.Target)
		faults = append(faults, err)
	}
	if r.LUN != nil {
		faults = append(faults, rules.CheckLUN(*r.LUN))
	}
	err := cmp.Or(settings.Invalid(faults...), unsupported)
	if err == nil && p.Encrypt {
		err = a.opt.Stores.RequireKey(ctx, "")
	}
	if err == nil && entry.Pinned && !a.opt.Config.Cluster.Witness && rules.NameHolder(&state, r.Name) == nil { // a repeated request needs no more space
		if err := a.opt.Engine.CheckCacheSpace(entry.SizeBytes); err != nil {
			return entry, rules.Conflict("cannot pin volume %s: %w", r.Name, err).Because(api.ReasonNoCacheSpace)
		}
	}
	return entry, err
}

// ExistingVolume returns the volume that an earlier attempt of the request created. want is the
// entry that the request describes.
func (a *Service) ExistingVolume(r api.CreateVolume, p settings.Patch, want catalog.Volume) (uuid.UUID, error) {
	s := a.opt.Catalog.State()
	has := s.Volume(r.Name)
	if !rules.Allows(has, rules.Read) {
		return uuid.Nil, rules.Conflict("volume %s is being created or deleted: retry", r.Name).Because(api.ReasonInProgress)
	}
	if !r.Encrypt && !has.Encrypted { // it may be older than encryption.default
		want.Encrypted = false
	}
	differs := p.Differs(has, &want)
	switch {
	case !rules.Allows(has, rules.Modify):
		differs = "state"
	case has.SizeBytes != want.SizeBytes:
		differs = "size"
	case has.BlockSize != want.BlockSize:
		differs = "block size"
	case differs != "":
	case r.Target != "" && rules.ExistingLUN(&s, r.Target, has.ID, r.LUN) == nil:
		differs = "mapping"
	case r.Labels != nil:
		for key, value := range *r.Labels {
			if got, ok := s.Labels[has.ID][key]; !ok || got != value {
				differs = "label " + key
			}
		}
	}
	if differs != "" {
		return uuid.Nil, errExistsWith(r.Name, differs)
	}
	return has.ID, nil
}

func errExistsWith(name, differs string) error {
	return rules.Conflict("volume %s already exists with a different %s: choose another name", name, differs).Because(api.ReasonAlreadyExists)
}
