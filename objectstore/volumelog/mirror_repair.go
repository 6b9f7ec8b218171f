package volumelog

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// maxStoredBytes exceeds the size of any object of a volume.
const maxStoredBytes = 1 << 30

// readIntact returns an object of a volume that passes its own checksums.
func readIntact(ctx context.Context, b objectstore.Bucket, id uuid.UUID, key string) (body []byte, err error) {
	err = certain(func() error {
		if body, err = steady(b).Get(ctx, key, maxStoredBytes); err != nil {
			return about("read", key, err)
		}
		if err := checkStored(id, key, body); err != nil && !errors.Is(err, ErrVersion) {
			return corruptf("%s: %v", key, err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return body, nil
}

func checkStored(id uuid.UUID, key string, body []byte) error {
	if strings.HasPrefix(key, unreadablePrefix(id)) && !strings.HasPrefix(key, damagePrefix(id)) {
		return nil // a marker has no content
	}
	magic := string(body[:min(len(body), len(magicLog))])
	if magic != magicLog {
		_, err := unsealWhole(body, magic, maxStoredBytes)
		return err
	}
	h, err := VerifyObject(slices.Clone(body))
	if err == nil && !isThin(id, key) && LogKey(h.Volume, h.Position()) != key {
		return fmt.Errorf("it holds object %v of volume %v", h.Position(), h.Volume)
	}
	return err
}

// replace overwrites an object with that of the other bucket, if that one is intact.
func replace(ctx context.Context, from, to objectstore.Bucket, id uuid.UUID, key string) error {
	body, err := readIntact(ctx, from, id, key)
	if err == nil {
		err = steady(to).Delete(ctx, key)
	}
	if err == nil {
		err = putOnce(ctx, steady(to), key, body)
	}
	return err
}

// Verify reads the copy's objects at the selected positions, and replaces corrupt ones from the
// source. Records count as being at the zero position. Sync finds missing objects.
func (b *Pair) Verify(ctx context.Context, id uuid.UUID, selected func(Position) bool) (repaired int, err error) {
	if _, err := b.sharedOwner(ctx, id); err != nil {
		return 0, err
	}
	var keys []string
	if err := eachKey(ctx, steady(b.To), id, func(o objectstore.Info) {
		if _, p := roleOf(id, o.Key); selected(p) {
			keys = append(keys, o.Key)
		}
	}); err != nil {
		return 0, err
	}
	for _, key := range keys {
		_, err := readIntact(ctx, b.To, id, key)
		if errors.Is(err, objectstore.ErrCorrupt) {
			if err = replace(ctx, b.From, b.To, id, key); err == nil {
				repaired++
			}
		}
		// The source's own scrub reports an object that is needed and lost in both.
		if err != nil && !unreadable(err) && !errors.Is(err, objectstore.ErrArchived) {
			return repaired, err
		}
	}
	return repaired, nil
}

// RepairSource puts a missing or corrupt data object back from the copy, and reports whether that
// had it. The object belongs to holder, which is the volume id or one of its ancestors.
func (b *Pair) RepairSource(ctx context.Context, id, holder uuid.UUID, p Position) (bool, error) {
	from, to := steady(b.From), steady(b.To)
	// An epoch has one writer, so even a diverged copy serves if the same object opened the epoch.
	opened := Position{Epoch: p.Epoch}
	if holder != id { // the origin names the snapshot
		var err error
		if opened.Epoch, err = laterEpoch(ctx, from, id, 0); err != nil {
			return false, err
		}
	}
	if same, err := sameObject(ctx, from, to, LogKey(id, opened)); !same {
		return false, err
	}
	copied, err := versionsOf(ctx, to, holder, p)
	if err != nil {
		return false, err
	}
	for _, key := range slices.Backward(copied) {
		if h, err := readHeader(ctx, to, holder, p, -1); key == LogKey(holder, p) && (err != nil || h.Kind != KindData) {
			continue
		}
		body, err := readIntact(ctx, to, holder, key)
		if unreadable(err) {
			continue
		} else if err != nil {
			return false, err
		}
		if err := deleteCorrupt(ctx, from, holder, p); err != nil {
			return false, err
		}
		if err = putOnce(ctx, from, key, body); errors.Is(err, errTaken) { // by a fence
			return false, nil
		}
		return err == nil, err
	}
	return false, nil
}

// versionsOf returns the keys of a data object and of its thinned versions, oldest first.
func versionsOf(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) ([]string, error) {
	keys := map[string]bool{}
	err := eachPage(ctx, b, LogKey(id, p), "", func(page []objectstore.Info) error {
		for _, o := range page {
			keys[o.Key] = true
		}
		return nil
	})
	return slices.Sorted(maps.Keys(keys)), err
}

func deleteCorrupt(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) error {
	keys, err := versionsOf(ctx, b, id, p)
	for _, key := range keys {
		if _, err = readIntact(ctx, b, id, key); errors.Is(err, objectstore.ErrCorrupt) {
			err = b.Delete(ctx, key)
		}
		if err != nil {
			break
		}
	}
	return err
}
