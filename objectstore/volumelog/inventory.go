package volumelog

import (
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// Inventory tells from listings which objects exist. It lists each volume once, on first use, so an
// object that seems absent must be read before it counts as missing.
type Inventory struct {
	Bucket objectstore.Bucket
	listed map[uuid.UUID]*listing
}

// listing is the keys of a volume, in 16 bytes for each data object.
type listing struct {
	data []Position // ascending
	bare []Position // log objects that are only a header, such as fences; ascending
	maps map[string]bool
}

func (inv *Inventory) list(ctx context.Context, id uuid.UUID) (*listing, error) {
	if l := inv.listed[id]; l != nil {
		return l, nil
	}
	l := &listing{maps: map[string]bool{}}
	err := eachKey(ctx, steady(inv.Bucket), id, func(o objectstore.Info) {
		switch role, p := roleOf(id, o.Key); {
		case role == RoleManifest, role == RolePart:
			l.maps[o.Key] = true
		case role == RoleData && (o.Size > HeaderBlock || isThin(id, o.Key)):
			l.data = append(l.data, p)
		case o.Size == HeaderBlock && !ParseKey(o.Key).Log.IsZero():
			l.bare = append(l.bare, ParseKey(o.Key).Log)
		}
	})
	if err != nil {
		return nil, err
	}
	if inv.listed == nil {
		inv.listed = map[uuid.UUID]*listing{}
	}
	inv.listed[id] = l
	return l, nil
}

// HasData reports whether a data object is listed, whole or thinned. A fence does not count.
func (inv *Inventory) HasData(ctx context.Context, id uuid.UUID, p Position) (bool, error) {
	l, err := inv.list(ctx, id)
	if err != nil {
		return false, err
	}
	_, found := slices.BinarySearchFunc(l.data, p, Position.Compare)
	return found, nil
}

// HasMapKey reports whether the key of a manifest or a part is listed.
func (inv *Inventory) HasMapKey(ctx context.Context, key string) (bool, error) {
	name, _, _ := strings.Cut(strings.TrimPrefix(key, volumesPrefix), "/")
	id, err := uuid.Parse(name)
	if err != nil {
		return false, invalidf("%s is not the key of a volume", key)
	}
	l, err := inv.list(ctx, id)
	return err == nil && l.maps[key], err
}
