package admin

import (
	"cmp"
	"context"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// chooseEncoding sets compression and encryption in the entry of a new volume.
func (a *Service) chooseEncoding(ctx context.Context, entry *catalog.Volume, r api.CreateVolume) error {
	if r.Encrypt {
		if err := cmp.Or(a.opt.Volumes.Require(rules.Encryption), a.requireKey(ctx, "")); err != nil {
			return err
		}
	}
	state := a.opt.Catalog.State()
	entry.Encrypted, entry.Compress = r.Encrypt, *cmp.Or(r.Compress, new(state.Finalized()))
	return a.checkCompression(r.Compress)
}

func (a *Service) checkCompression(on *bool) error {
	if on != nil && *on {
		return a.opt.Volumes.Require(rules.Compression)
	}
	return nil
}

// checkReadable refuses, before anything is fenced, a stored volume that some node could not read.
func (a *Service) checkReadable(ctx context.Context, stored volumelog.VolumeInfo) error {
	if stored.Format >= volumelog.Format3 || stored.Encrypted {
		if err := a.opt.Volumes.Require(rules.Format3Volume(stored.Name)); err != nil {
			return err
		}
	}
	if stored.MasterKey != "" {
		if err := a.requireKey(ctx, stored.MasterKey); err != nil {
			return fmt.Errorf("volume %q is encrypted: %w", stored.Name, err)
		}
	}
	return nil
}
