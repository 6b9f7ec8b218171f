package standby

import (
	"context"
	"errors"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// CheckDelay refuses to let a token take volumes from a bucket whose site has a deletion delay. It
// could purge them here, where there is none. A record for which this site lacks the key is passed over.
func CheckDelay(ctx context.Context, b objectstore.Bucket, keys *volumelog.KeyRing) error {
	if !api.CallerOf(ctx).Token {
		return nil
	}
	l, err := list(ctx, b)
	for _, key := range l.ofNodes(recordPrefix, recordTerm) {
		var r Record
		failed := key.Read(ctx, b, &r, keys)
		if errors.Is(failed, volumelog.ErrKeyMissing) {
			failed = key.Read(ctx, b, &r, nil) // it may not be encrypted
		}
		if r.DeletionDelay > 0 {
			return api.Caller{DeletionDelay: r.DeletionDelay}.RequireSocket("take over the volumes of " + r.String())
		} else if !errors.Is(failed, volumelog.ErrKeyMissing) {
			err = errors.Join(err, failed)
		}
	}
	if err != nil {
		return api.Errorf(api.CodeUnavailable, "cannot find out whether the bucket's site has a deletion_delay: %w: retry, or run the command on a node", err)
	}
	return nil
}
