package volumelog

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// TailLength counts the log objects that follow the newest checkpoint, up to limit. A restore has
// to read the header of each.
func TailLength(ctx context.Context, b objectstore.Bucket, id uuid.UUID, limit int) (int, error) {
	b = steady(b)
	checkpoints, err := listCheckpoints(ctx, b, id, Position{})
	if err != nil {
		return 0, err
	}
	var newest Position
	if len(checkpoints) > 0 {
		newest = checkpoints[len(checkpoints)-1]
	}
	return countFrom(ctx, b, id, newest, limit)
}

// countFrom counts the log objects from a position on, up to limit.
func countFrom(ctx context.Context, b objectstore.Bucket, id uuid.UUID, from Position, limit int) (int, error) {
	after, n := "", 0
	if !from.IsZero() {
		after = format.JustBefore(id, from)
	}
	for n < limit {
		page := min(limit-n, request.ListMax)
		infos, err := b.List(ctx, logPrefix(id), after, page)
		if err != nil {
			return 0, about("list", logPrefix(id), err)
		}
		n += len(infos)
		if len(infos) < page {
			break
		}
		after = infos[page-1].Key
	}
	return n, nil
}
