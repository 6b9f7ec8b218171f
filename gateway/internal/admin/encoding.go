package admin

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/objectstore/volumelog"
)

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
