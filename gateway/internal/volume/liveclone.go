package volume

import (
	"context"
	"errors"
	"strings"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A clone of a live volume comes from a temporary snapshot, which is named after the clone's UUID.
// The snapshot is marked with a schedule name that no schedule can have.
const (
	temporaryPrefix   = "clone:"
	temporarySchedule = "volume:clone"
)

// IsLiveOrigin reports whether a clone was made from a live volume.
func IsLiveOrigin(o *api.Origin) bool { return strings.HasPrefix(o.Snapshot, temporaryPrefix) }

// CloneLive is Clone for the volume's current content. If it is interrupted, the owner deletes the
// temporary snapshot later.
func (v *Volume) CloneLive(ctx context.Context, entry catalog.Volume) error {
	name := temporaryPrefix + entry.ID.String()
	return v.withTemporary(name, func() error {
		from, err := v.CreateSnapshot(ctx, name, cache.SnapshotOptions{Schedule: temporarySchedule})
		if err != nil {
			return err
		}
		reached("clone: snapshot taken")
		return v.Clone(ctx, from, entry)
	})
}

// withTemporary runs work, which takes and uses a temporary snapshot, and then deletes that.
func (v *Volume) withTemporary(name string, work func() error) error {
	v.cloning.Store(name, true)
	err := work()
	v.cloning.Delete(name)
	ctx, cancel := context.WithTimeout(v.set.ctx, tidyTimeout)
	defer cancel()
	if v.deleteTemporary(ctx, name) != nil {
		v.markUntidy()
	}
	return err
}

// deleteTemporary deletes a temporary snapshot, unless its clone is in progress.
func (v *Volume) deleteTemporary(ctx context.Context, name string) error {
	if _, busy := v.cloning.Load(name); busy {
		return nil
	}
	if err := v.DeleteSnapshot(ctx, name); !errors.Is(err, volumelog.ErrNoSnapshot) {
		return err
	}
	return nil
}
