package volumelog

import (
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// Inventory tells from listings which objects exist. It lists each volume once, on first use, so an
// object that seems absent must be read before it counts as missing.
type Inventory struct {
	Bucket objectstore.Bucket
	// Window limits the log objects that it knows. It knows manifests and parts only if From is zero.
	Window Window
	limit  int // see Narrow
	listed map[uuid.UUID]*listing
}

// listing is the keys of a volume, in 16 bytes for each data object.
type listing struct {
	data []Position // ascending
	bare []Position // log objects that are only a header, such as fences; ascending
	maps map[string]bool
}

// Narrow lists a volume, and ends the window early if it would have more than limit of the volume's
// objects. It must be the first call.
func (inv *Inventory) Narrow(ctx context.Context, id uuid.UUID, limit int) error {
	inv.limit = limit
	_, err := inv.list(ctx, id)
	return err
}

// add takes a key. It returns errWindowEnds at the end of the window.
func (inv *Inventory) add(l *listing, id uuid.UUID, o objectstore.Info) error {
	role, p := roleOf(id, o.Key)
	if role == RoleManifest || role == RolePart {
		l.maps[o.Key] = true
		return nil
	} else if role != RoleData {
		p = ParseKey(o.Key).Log
	}
	switch {
	case p.IsZero(), p.Before(inv.Window.From):
	case !inv.Window.Has(p):
		return errWindowEnds
	case inv.listed == nil && inv.limit > 0 && len(l.data)+len(l.bare) >= inv.limit && p != inv.Window.From:
		inv.Window.To = p
		return errWindowEnds
	case role == RoleData && (o.Size > HeaderBlock || isThin(id, o.Key)):
		l.data = append(l.data, p)
	case o.Size == HeaderBlock:
		l.bare = append(l.bare, p)
	}
	return nil
}

func (inv *Inventory) list(ctx context.Context, id uuid.UUID) (l *listing, err error) {
	if l := inv.listed[id]; l != nil {
		return l, nil
	}
	b, l := steady(inv.Bucket), &listing{maps: map[string]bool{}}
	take := func(page []objectstore.Info) (err error) {
		for i := 0; i < len(page) && err == nil; i++ {
			err = inv.add(l, id, page[i])
		}
		return err
	}
	if from := inv.Window.From; !from.IsZero() {
		err = eachPage(ctx, b, logPrefix(id), format.JustBefore(id, from), take)
	} else if err = eachVolumePage(ctx, b, id, take); errors.Is(err, errWindowEnds) {
		err = eachPage(ctx, b, format.SnapshotPrefix(id), "", take)
	}
	if err != nil && !errors.Is(err, errWindowEnds) {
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

// Referenced returns the data objects in the window that m refers to.
func (inv *Inventory) Referenced(ctx context.Context, m *Manifest) (iter.Seq[Position], error) {
	reach, err := new(UsageCache).reach(ctx, inv.Bucket, m.Volume, nil, []*Manifest{m}, nil, inv.Window)
	if err != nil {
		return nil, err
	}
	return reach.Objects(), nil
}

// HasMapKey reports whether the key of a manifest or a part is listed.
func (inv *Inventory) HasMapKey(ctx context.Context, key string) (bool, error) {
	name, _, _ := strings.Cut(strings.TrimPrefix(key, format.VolumesPrefix), "/")
	id, err := uuid.Parse(name)
	if err != nil {
		return false, invalidf("%s is not the key of a volume", key)
	}
	l, err := inv.list(ctx, id)
	return err == nil && l.maps[key], err
}
