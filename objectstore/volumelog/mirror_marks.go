package volumelog

import (
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// A volume is marked until its first copy has been verified. Without the mark, an interrupted copy
// could look like an older state of the volume.
//
//	incomplete/<uuid>          by a Copier
//	incomplete/<uuid>.mirror   by a Pair
//	complete/<uuid>            a Pair has finished the copy; voids its mark, whose put may arrive late
const (
	incompletePrefix = "incomplete/"
	pairMarkSuffix   = ".mirror"
)

func completeKey(id uuid.UUID) string { return "complete/" + id.String() }

func exists(ctx context.Context, b objectstore.Bucket, key string) (bool, error) {
	_, err := steady(b).Head(ctx, key)
	if errors.Is(err, objectstore.ErrNotFound) {
		return false, nil
	}
	return err == nil, err
}

// putMark stores an object that matters only by its key.
func putMark(ctx context.Context, b objectstore.Bucket, key, text string) error {
	if err := putOnce(ctx, b, key, []byte(text+"\n")); !errors.Is(err, errTaken) {
		return err
	}
	return nil
}

func (m *Copier) markIncomplete(ctx context.Context, id uuid.UUID) error {
	key := incompletePrefix + id.String()
	if m.pair != nil {
		key += pairMarkSuffix
		if err := dropStaleCompletion(ctx, m.To, id); err != nil {
			return err
		}
	}
	return putMark(ctx, m.To, key, "bucket copy in progress")
}

// dropStaleCompletion deletes the record of a finished copy whose log is gone. It reads the record
// first, because a successor may finish a copy at any time.
func dropStaleCompletion(ctx context.Context, b objectstore.Bucket, id uuid.UUID) error {
	if found, err := exists(ctx, b, completeKey(id)); !found {
		return err
	}
	if log, err := b.List(ctx, logPrefix(id), "", 1); err != nil || len(log) > 0 {
		return err
	}
	return deleteKeys(ctx, b, []string{completeKey(id)})
}

// markComplete ends a Pair's first copy.
func markComplete(ctx context.Context, b objectstore.Bucket, id uuid.UUID) error {
	if err := putMark(ctx, b, completeKey(id), "the first copy is finished"); err != nil {
		return err
	}
	return UnmarkIncomplete(ctx, b, id)
}

// IncompleteCopies returns the volumes that a Copier has begun to copy to b and not finished.
func IncompleteCopies(ctx context.Context, b objectstore.Bucket) ([]uuid.UUID, error) {
	return listIncomplete(ctx, b, incompletePrefix)
}

func isIncomplete(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (bool, error) {
	ids, err := listIncomplete(ctx, b, incompletePrefix+id.String())
	return len(ids) > 0, err
}

func listIncomplete(ctx context.Context, b objectstore.Bucket, prefix string) (ids []uuid.UUID, err error) {
	err = eachPage(ctx, steady(b), prefix, "", func(page []objectstore.Info) error {
		for _, o := range page {
			name, byPair := strings.CutSuffix(strings.TrimPrefix(o.Key, incompletePrefix), pairMarkSuffix)
			id, err := uuid.Parse(name)
			if err != nil {
				continue
			}
			void := false
			if byPair {
				if void, err = exists(ctx, b, completeKey(id)); err != nil {
					return err
				}
			}
			if !void {
				ids = append(ids, id)
			}
		}
		return nil
	})
	return slices.Compact(ids), err
}

// HasCopy reports whether b has a log of the volume, other than from an unfinished Copier.
func HasCopy(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (bool, error) {
	if log, err := steady(b).List(ctx, logPrefix(id), "", 1); err != nil || len(log) == 0 {
		return false, err
	}
	incomplete, err := isIncomplete(ctx, b, id)
	return err == nil && !incomplete, err
}

// UnmarkIncomplete removes a volume from IncompleteCopies.
func UnmarkIncomplete(ctx context.Context, b objectstore.Bucket, id uuid.UUID) error {
	key := incompletePrefix + id.String()
	return deleteKeys(ctx, b, []string{key, key + pairMarkSuffix})
}

// ClearCopyMark is UnmarkIncomplete that deletes only if the volume is marked, and reports whether it was.
func ClearCopyMark(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (marked bool, err error) {
	if marked, err = isIncomplete(ctx, b, id); marked {
		err = UnmarkIncomplete(ctx, b, id)
	}
	return marked, err
}
