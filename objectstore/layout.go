package objectstore

import (
	"context"
	"errors"
	"strings"
)

// HoldsDirFiles reports whether the files of a directory bucket were uploaded to b one by one,
// with or without the top directory. Their names and footers differ from those of objects.
func HoldsDirFiles(ctx context.Context, b Bucket) (bool, error) {
	for _, prefix := range []string{"", "volumes/"} {
		page, err := b.List(ctx, prefix, "", 2) // FORMAT may come first
		if errors.Is(err, ErrUnsupported) {     // a store with an unusual order of keys
			continue
		} else if err != nil {
			return false, err
		}
		for _, o := range page {
			if (strings.Contains(o.Key, "volumes/") || strings.Contains(o.Key, "reserve/")) && strings.HasSuffix(o.Key, objectMark) {
				return true, nil
			}
		}
	}
	return false, nil
}
