package volumelog

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// CollectCheckpoints deletes all but the newest two checkpoints of the volume, and the older parts
// that neither they nor a snapshot's manifest refer to. It returns the number of objects deleted.
func (w *Writer) CollectCheckpoints(ctx context.Context) (deleted int, err error) {
	b := steady(w.b)
	all, err := listCheckpoints(ctx, b, w.id, Position{})
	all = slices.DeleteFunc(all, func(p Position) bool { return p.Epoch > w.epoch })
	if err != nil || len(all) < 2 {
		return 0, err
	}
	older := all[len(all)-2]
	var retained, obsolete []string
	for _, p := range all {
		if p.Before(older) {
			obsolete = append(obsolete, checkpointKey(w.id, p))
		} else {
			retained = append(retained, checkpointKey(w.id, p))
		}
	}
	var needed map[string]bool
	if w.Format() >= Format3 {
		if needed, err = w.neededParts(ctx, retained); err != nil {
			return 0, err
		}
	}
	remove := func(keys []string) error {
		for batch := range slices.Chunk(keys, request.ListMax) {
			if err := b.Delete(ctx, batch...); err != nil {
				return fmt.Errorf("volumelog: delete old checkpoints: %w", err)
			}
			deleted += len(batch)
		}
		return nil
	}
	// Manifests go first, so that every visible checkpoint is complete.
	if err := remove(obsolete); err != nil {
		return deleted, err
	}
	err = eachPage(ctx, b, format.PartPrefix(w.id), "", func(page []objectstore.Info) error {
		var keys []string
		for _, o := range page {
			name := strings.TrimPrefix(o.Key, format.PartPrefix(w.id))
			if p, ok := parsePosition(name[:min(len(name), 2*format.HexDigits+1)]); ok && p.Before(older) && !needed[o.Key] {
				keys = append(keys, o.Key)
			}
		}
		return remove(keys)
	})
	return deleted, err
}

// neededParts returns the keys of the parts that the given manifests and all snapshots refer to.
func (w *Writer) neededParts(ctx context.Context, manifests []string) (map[string]bool, error) {
	snapshots, err := ListSnapshotManifests(ctx, w.b, w.id)
	if err != nil {
		return nil, err
	}
	for _, s := range snapshots {
		manifests = append(manifests, SnapshotKey(w.id, s))
	}
	needed := map[string]bool{}
	for _, key := range manifests {
		m, err := readManifestAt(ctx, steady(w.b), key, w.keys)
		if err != nil {
			return nil, err
		}
		for _, part := range m.PartKeys() {
			needed[part] = true
		}
	}
	return needed, nil
}
