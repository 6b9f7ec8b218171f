package volume

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/rules"
)

// Follow opens a follower of another site's volume, unless this site has it or is restoring it. It
// waits until a copy that this site has given up is dropped.
func (s *Set) Follow(ctx context.Context, config cache.VolumeConfig) (*cache.Follower, error) {
	if err := s.await(ctx, func() bool {
		s.mu.RLock()
		defer s.mu.RUnlock()
		return s.volumes[config.ID] == nil && s.leaving[config.ID] == nil
	}); err != nil {
		return nil, err
	}
	release, err := s.reserve(catalog.Volume{ID: config.ID, Name: config.ID.String()})
	if err != nil {
		return nil, err
	}
	defer release()
	if state := s.opt.Catalog.State(); state.VolumeByID(config.ID) != nil {
		return nil, fmt.Errorf("this site has volume %s", config.Name)
	}
	return s.opt.Engine.Follow(config)
}

// Release gives an unmapped volume up to another site. It drops all local data, so the caller must
// have secured the dirty data. Unlike a deletion it ignores protection, and records nothing in the
// bucket that would allow a purge. It fails if the site no longer has the role that called for it.
func (v *Volume) Release(ctx context.Context, role catalog.Standby) error {
	s := v.set
	err := s.opt.Ownership.Remove(v.ID, func(state *catalog.State) error {
		if state.Standby != role {
			return rules.Conflict("volume %s stays at this site, because the site's role has changed", v.Name())
		}
		if entry := state.VolumeByID(v.ID); entry != nil {
			if err := checkUnmapped(state, entry); err != nil {
				return err
			}
			entry.Deleting = &catalog.Deletion{}
		}
		return v.remove(state)
	})
	if err != nil {
		return err
	}
	s.Reconcile()
	return s.await(ctx, v.dropped.Load)
}
