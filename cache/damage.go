package cache

import (
	"fmt"

	"github.com/isergate/isergate/cache/extent"
)

// unreadable reports that the data of x is missing or corrupt.
func (v *Volume) unreadable(x *extent.Extent, err error) error {
	v.event("error", "unreadable", fmt.Sprintf("%d sectors at sector %d (LSN %d): %v", x.Sectors, x.Start, x.LSN, err))
	return fmt.Errorf("%w: %w", ErrUnreadable, err)
}
