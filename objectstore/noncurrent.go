package objectstore

import (
	"context"
	"errors"
)

// NoncurrentLister is a Bucket that can list its noncurrent versions.
type NoncurrentLister interface {
	// ListNoncurrent calls visit once for each request. entries also counts the current versions and
	// the delete markers in the reply. Failed requests are retried.
	ListNoncurrent(ctx context.Context, visit func(noncurrent []Info, entries int)) error
}

// ListNoncurrent lists the deleted and replaced objects that a store still keeps. It returns
// ErrUnsupported unless b is a NoncurrentLister, or its Unwrap method leads to one.
func ListNoncurrent(ctx context.Context, b Bucket, visit func(noncurrent []Info, entries int)) error {
	if l, ok := b.(NoncurrentLister); ok {
		return l.ListNoncurrent(ctx, visit)
	} else if wrapper, ok := b.(Wrapper); ok {
		return ListNoncurrent(ctx, wrapper.Unwrap(), visit)
	}
	return fail(OpList, "", ErrUnsupported, errors.New("the bucket has no versions"))
}

// ListNoncurrent implements NoncurrentLister.
func (b *s3Bucket) ListNoncurrent(ctx context.Context, visit func([]Info, int)) error {
	if b.gcs {
		return fail(OpList, "", ErrUnsupported, errors.New("versions cannot be listed with dialect=gcs"))
	}
	var before map[versionCursor]bool // a store may repeat entries of the last page
	return b.eachVersionPage(ctx, "", "", func(page versionPage) bool {
		var noncurrent []Info
		listed := map[versionCursor]bool{}
		for _, v := range page.versions {
			at := versionCursor{v.Key, v.id}
			if !v.latest && !v.marker && !before[at] && !listed[at] {
				noncurrent = append(noncurrent, v.Info)
			}
			listed[at] = true
		}
		before = listed
		visit(noncurrent, len(page.versions))
		return true
	})
}
