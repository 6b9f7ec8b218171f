package volumelog

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// Inventory tells from listings which objects exist. It lists each volume once, on first use, so an
// object that seems absent must be read before it counts as missing.
type Inventory struct {
	Bucket objectstore.Bucket
	listed map[uuid.UUID]map[string]objectstore.Info
}

// HasData reports whether the key of a data object is listed, and holds more than a fence.
func (inv *Inventory) HasData(ctx context.Context, id uuid.UUID, p Position) (bool, error) {
	if inv.listed[id] == nil {
		all, err := listByKey(ctx, steady(inv.Bucket), id)
		if err != nil {
			return false, err
		}
		if inv.listed == nil {
			inv.listed = map[uuid.UUID]map[string]objectstore.Info{}
		}
		inv.listed[id] = all
	}
	return inv.listed[id][LogKey(id, p)].Size > HeaderBlock, nil
}
