package gateway

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// claim returns this site's claim to a volume's objects. Only the owner's copy is known to be
// current.
func (n *Node) claim(id uuid.UUID) volumelog.Owner {
	o := volumelog.Owner{Nodes: []uuid.UUID{n.catalog.State().Node}}
	if n.member != nil {
		s := n.member.State()
		for _, node := range s.Nodes {
			o.Nodes = append(o.Nodes, node.ID)
		}
		if v := s.Volume(id); v != nil {
			o.Since = v.FirstEpoch
		}
	}
	if v := n.volume(id); v != nil && n.answersFor(v) {
		if s := v.status(); s.State != cache.StateOpening {
			o.Epoch, o.Generation = s.Epoch, s.Generation
		}
	}
	return o
}

// purge deletes a volume's objects unless a newer owner has them.
func (n *Node) purge(ctx context.Context, entry catalog.Volume) error {
	bucket, err := n.buckets.open(ctx, entry.Bucket)
	if err == nil {
		_, err = volumelog.PurgeOwned(ctx, bucket, entry.ID, n.claim(entry.ID))
	}
	return err
}

// purgeFailure explains a failed purge, and reports whether the volume must stay marked for
// deletion. resumed means that an earlier attempt may have begun the purge.
func purgeFailure(name string, err error, resumed bool) (keepMark bool, _ error) {
	switch {
	case errors.Is(err, volumelog.ErrNotOwner):
		return false, api.Errorf(api.CodeUnavailable, "volume %s was not deleted: %w: delete it here with --lost and without --purge", name, err)
	case resumed || errors.Is(err, volumelog.ErrPurgeIncomplete):
		return true, api.Errorf(api.CodeUnavailable, "volume %s is not deleted yet: %w: delete it again with --purge", name, err)
	}
	return false, api.Errorf(api.CodeUnavailable, "volume %s was not deleted: %w", name, advised(err))
}

// purgeShared purges a cluster's volume. It stays in the catalogue meanwhile, so that an
// interrupted purge can be repeated.
func (n *Node) purgeShared(ctx context.Context, name string) error {
	before, err := n.markShared(name, &catalog.Deletion{Purge: true})
	if err != nil {
		return err
	}
	if err = n.purge(ctx, before); err == nil {
		return nil
	}
	keepMark, err := purgeFailure(before.Name, err, before.Deleting != nil && before.Deleting.Purge)
	if keepMark {
		return err
	}
	_, undo := n.markShared(name, nil)
	return errors.Join(err, undo)
}

// markShared sets or clears the deletion mark of a cluster's volume, and returns its former entry.
func (n *Node) markShared(name string, d *catalog.Deletion) (before catalog.Volume, err error) {
	_, err = n.catalog.Update(func(s *catalog.State) error {
		v, err := find(s, name)
		if err != nil {
			return err
		}
		if at := s.MappedAt(v.ID); len(at) > 0 && d != nil {
			return conflict("volume %s is mapped: isergate lun unmap %s %d", v.Name, at[0].Target, at[0].LUN)
		}
		before = *v
		v.Deleting = d
		return nil
	})
	return before, err
}
