package volumelog

import (
	"context"
	"errors"
	"math"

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
	size, err := inv.size(ctx, id, LogKey(id, p))
	return size > HeaderBlock, err
}

func (inv *Inventory) size(ctx context.Context, id uuid.UUID, key string) (int64, error) {
	if inv.listed[id] == nil {
		all, err := listByKey(ctx, steady(inv.Bucket), id)
		if err != nil {
			return 0, err
		}
		if inv.listed == nil {
			inv.listed = map[uuid.UUID]map[string]objectstore.Info{}
		}
		inv.listed[id] = all
	}
	return inv.listed[id][key].Size, nil
}

// SnapshotNeeds is what the stored snapshots of a volume depend on.
type SnapshotNeeds struct {
	Objects map[Position]string // the name of one snapshot that needs each
	Damaged map[string]error    // by name: the snapshots whose map is incomplete
}

// Snapshots reads the manifests of a volume's snapshots, and checks that their parts exist.
func (inv *Inventory) Snapshots(ctx context.Context, id uuid.UUID, keys *Keys) (SnapshotNeeds, error) {
	needs := SnapshotNeeds{map[Position]string{}, map[string]error{}}
	w := &walker{b: steady(inv.Bucket), id: id, maxEpoch: math.MaxUint64, maxGeneration: math.MaxUint64, skipEntries: true, replay: Replay{Keys: keys}}
	err := w.start(ctx, Position{}, 0)
	if err == nil {
		err = w.walk(ctx, math.MaxUint64, nil)
	}
	if err != nil {
		return needs, err
	}
	for _, s := range w.snapshots.All() {
		usage, err := inv.snapshotUsage(ctx, w, s)
		if unreadable(err) {
			needs.Damaged[s.Name] = err
		} else if err != nil {
			return needs, err
		}
		for p := range usage {
			needs.Objects[p] = s.Name
		}
	}
	return needs, nil
}

func (inv *Inventory) snapshotUsage(ctx context.Context, w *walker, s Snapshot) (map[Position]uint64, error) {
	m, err := ReadSnapshot(ctx, w.b, w.id, s, w.replay.Keys)
	if err != nil {
		return nil, err
	}
	for _, part := range m.Ranges {
		size, err := inv.size(ctx, part.Volume, part.Key())
		if err == nil && size == 0 {
			_, err = w.b.Head(ctx, part.Key())
		}
		if err != nil {
			return nil, err
		}
	}
	return ReadUsage(ctx, w.b, m)
}

// HasWrappedKey reports whether the bucket has a readable record of the volume's data key.
func (inv *Inventory) HasWrappedKey(ctx context.Context, id uuid.UUID) (bool, error) {
	r, _, err := newestKeyRecord(ctx, steady(inv.Bucket), id)
	if errors.Is(err, ErrKeyMissing) {
		return false, nil
	}
	return r != nil, err
}
