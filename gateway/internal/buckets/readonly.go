package buckets

import (
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// OpenReadOnly opens another site's bucket. Unlike Open it writes no probe, so read permission is
// enough. The caller closes the bucket.
func (b *Set) OpenReadOnly(ctx context.Context, url string) (objectstore.Bucket, error) {
	location, err := objectstore.ParseURL(url)
	if err != nil {
		return nil, err
	}
	if err := CheckExists(location); err != nil {
		return nil, err
	}
	raw, err := b.openMetered(ctx, url, b.optionsFor(location.String()))
	if err != nil {
		return nil, api.Errorf(api.CodeUnavailable, "bucket %s cannot be used: %w", location, Advised(err))
	}
	if err := CheckLayout(ctx, raw); err != nil {
		return nil, errors.Join(err, raw.Close())
	}
	return readOnly{outlastThrottling(objectstore.WithLimit(objectstore.WithMetrics(raw, b.metrics), b.config.Requests))}, nil
}

type readOnly struct{ objectstore.Bucket }

var errReadOnly = fmt.Errorf("%w: the bucket is open for reading only", objectstore.ErrUnsupported)

func (readOnly) PutIfAbsent(context.Context, string, []byte) error { return errReadOnly }
func (readOnly) Delete(context.Context, ...string) error           { return errReadOnly }
