package request

import (
	"context"

	"github.com/isergate/isergate/objectstore"
)

// ListMax is the number of objects asked for in one list request.
const ListMax = 1000

// EachPage calls visit with each non-empty page of the keys below prefix that follow after.
func EachPage(ctx context.Context, b objectstore.Bucket, prefix, after string, visit func([]objectstore.Info) error) error {
	for {
		page, err := b.List(ctx, prefix, after, ListMax)
		if err != nil {
			return About("list", prefix, err)
		}
		if len(page) == 0 {
			return nil
		}
		if err := visit(page); err != nil || len(page) < ListMax {
			return err
		}
		after = page[len(page)-1].Key
	}
}
