package volumelog

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// These functions ignore errors, because a list that stays is only a little garbage. They run before
// the deletions that matter, so an outage fails those too, and the retry repeats both.

func deleteWorkingSets(ctx context.Context, b objectstore.Bucket, dead []workingSetKey) {
	var keys []string
	for _, k := range dead {
		keys = append(keys, k.String())
	}
	_ = deleteKeys(ctx, b, keys)
}

// purgeWorkingSets deletes the lists of a volume, except those of the given snapshots.
func purgeWorkingSets(ctx context.Context, b objectstore.Bucket, id uuid.UUID, keep ...uuid.UUID) {
	lists, _ := listWorkingSets(ctx, b, id)
	deleteWorkingSets(ctx, b, slices.DeleteFunc(lists, func(k workingSetKey) bool { return slices.Contains(keep, k.snapshot) }))
}

// collectWorkingSets deletes the lists of the snapshots whose manifests are about to be deleted.
// That the checkpoints lack a snapshot is not enough, because it may be newer than they are.
func (c *Collector) collectWorkingSets(ctx context.Context, s *Survey, manifests []*StoredObject) {
	manifests = slices.DeleteFunc(slices.Clone(manifests), func(o *StoredObject) bool { return o.Key != SnapshotKey(c.w.id, o.Position) })
	if len(manifests) == 0 {
		return
	}
	live := map[uuid.UUID]bool{uuid.Nil: true} // the volume's own list
	for _, m := range s.Retained {
		for _, snapshot := range m.Snapshots.All() {
			live[snapshot.ID] = true
		}
	}
	lists, _ := listWorkingSets(ctx, c.b, c.w.id)
	if lists = slices.DeleteFunc(lists, func(k workingSetKey) bool { return live[k.snapshot] }); len(lists) == 0 {
		return
	}
	dead := map[uuid.UUID]bool{}
	for _, o := range manifests {
		if m, err := readManifestAt(ctx, c.b, o.Key, nil); err == nil {
			dead[m.Snapshot] = true
		} else if !unreadable(err) {
			break
		}
	}
	deleteWorkingSets(ctx, c.b, slices.DeleteFunc(lists, func(k workingSetKey) bool { return !dead[k.snapshot] }))
}
