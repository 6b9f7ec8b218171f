// Package reserve keeps room in a bucket for the uploads that free space.
//
// Collection must store checkpoints, and a purge must store tombstones, before they may delete
// anything. The reserve is a series of filler objects that such an upload deletes when the store is
// full. Nothing reads them, and anybody may delete them at any time.
package reserve

import (
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/objectstore"
)

// Prefix is the key prefix of the filler objects.
const Prefix = "reserve/"

const (
	// MinBytes is the size of a new reserve.
	MinBytes = minPieces * smallPiece
	// PurgeBytes is the part that only a purge may use.
	PurgeBytes = 4 * smallPiece

	// The first pieces are small, because some quotas limit the number of objects.
	minPieces  = 16
	smallPiece = 64 << 10
	maxPieces  = 1000 // one listing
)

func pieceKey(i int) string { return fmt.Sprintf("%s%04d", Prefix, i) }

func pieceBytes(i int) int64 {
	switch {
	case i < minPieces:
		return smallPiece
	case i < 2*minPieces:
		return 1 << 20
	}
	return 8 << 20
}

type keepKey struct{}

// Use returns a context under which Put may use the reserve, except for keep bytes of it.
func Use(ctx context.Context, keep int64) context.Context {
	return context.WithValue(ctx, keepKey{}, keep)
}

// Usable reports whether ctx comes from Use.
func Usable(ctx context.Context) bool { return ctx.Value(keepKey{}) != nil }

// putAttempts bounds how often Put makes room, which another writer may take first.
const putAttempts = 12

// Put is b.PutIfAbsent. Under a context from Use it answers a full store by deleting part of the
// reserve and trying again.
func Put(ctx context.Context, b objectstore.Bucket, key string, body []byte) error {
	err := b.PutIfAbsent(ctx, key, body)
	keep, usable := ctx.Value(keepKey{}).(int64)
	for attempt := 0; usable && attempt < putAttempts && errors.Is(err, objectstore.ErrFull); attempt++ {
		released, failed := release(ctx, b, int64(len(body)+1)<<attempt, keep)
		if failed != nil {
			return fmt.Errorf("%w; cannot release the reserve: %v", err, failed)
		}
		// Even with nothing left to release, a concurrent Put may have made room.
		if err = b.PutIfAbsent(ctx, key, body); released == 0 {
			break
		}
	}
	return err
}

// release deletes the last pieces, until that frees want bytes or would leave fewer than keep.
func release(ctx context.Context, b objectstore.Bucket, want, keep int64) (released int64, err error) {
	pieces, err := b.List(ctx, Prefix, "", maxPieces)
	if err != nil {
		return 0, err
	}
	var held int64
	for _, p := range pieces {
		held += p.Size
	}
	var keys []string
	for i := len(pieces) - 1; i >= 0 && released < want; i-- {
		if held-released-pieces[i].Size >= keep {
			keys, released = append(keys, pieces[i].Key), released+pieces[i].Size
		}
	}
	if len(keys) == 0 {
		return 0, nil
	}
	return released, b.Delete(ctx, keys...)
}
