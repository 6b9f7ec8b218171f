package volumelog

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// An owner that finds a data object missing or corrupt leaves a marker beside its damage record:
//
//	volumes/<uuid>/unreadable/<epoch>/<seq>            the object is damaged
//	volumes/<uuid>/unreadable/<epoch>/<seq>.accepted   an operator has accepted its loss
//
// Only the key counts. Markers are not part of the log, and its readers ignore them.

const acceptedSuffix = ".accepted"

func unreadablePrefix(id uuid.UUID) string { return volumePrefix(id) + "unreadable/" }

// MarkUnreadable puts a marker for the object at p. It may be repeated.
func MarkUnreadable(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position, accepted bool) error {
	key := unreadablePrefix(id) + p.Path()
	if accepted {
		key += acceptedSuffix
	}
	err := steady(b).PutIfAbsent(ctx, key, []byte(LogKey(id, p)+"\n"))
	if err != nil && !errors.Is(err, objectstore.ErrExists) {
		return about("put", key, err)
	}
	return nil
}

// UnmarkUnreadable deletes the markers of the object at p, if it has any.
func UnmarkUnreadable(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) error {
	key := unreadablePrefix(id) + p.Path()
	if err := steady(b).Delete(ctx, key, key+acceptedSuffix); err != nil {
		return about("delete", key, err)
	}
	return nil
}

// ListUnreadable returns the Objects of ReadDamage.
func ListUnreadable(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (map[Position]bool, error) {
	d, err := ReadDamage(ctx, b, id)
	return d.Objects, err
}

// VerifyData reads the whole data object at p. The error Is objectstore.ErrCorrupt if the object is
// missing or damaged.
func VerifyData(ctx context.Context, b objectstore.Bucket, id uuid.UUID, p Position) error {
	return Reader{}.VerifyData(ctx, b, id, p)
}
