package volume

import (
	"context"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/catalog"
)

// Inherited is what a promotion knows about a volume beside its entry.
type Inherited struct {
	Snapshots []catalog.SnapshotInfo
	// Planned means that the former site has handed the volume over, so its configuration is current.
	Planned bool
}

// Promote is Restore for a standby site that takes over.
func (s *Set) Promote(ctx context.Context, entry catalog.Volume, _ Inherited) (cache.RestoreReport, error) {
	return s.Restore(ctx, entry, false)
}
