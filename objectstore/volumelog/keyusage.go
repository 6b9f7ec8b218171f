package volumelog

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

// ListMasterKeys returns the ID of the master key that each encrypted volume of a bucket needs. The
// ID is empty if the volume's wrapped key is unreadable. Purged volumes are left out.
func ListMasterKeys(ctx context.Context, b objectstore.Bucket) (map[uuid.UUID]string, error) {
	ids, err := listVolumes(ctx, b)
	if err != nil {
		return nil, err
	}
	b = steady(b)
	needs := map[uuid.UUID]string{}
	for _, id := range ids {
		switch r, _, err := newestKeyRecord(ctx, b, id); {
		case errors.Is(err, ErrKeyMissing):
			needs[id] = ""
		case err != nil:
			return nil, err
		case r != nil && !errors.Is((&walker{b: b, id: id}).checkTombstone(ctx), ErrPurged):
			needs[id] = r.MasterKey
		}
	}
	return needs, nil
}

// HasWrappedKey reports whether the bucket has a readable record of the volume's data key.
func HasWrappedKey(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (bool, error) {
	r, _, err := newestKeyRecord(ctx, steady(b), id)
	if errors.Is(err, ErrKeyMissing) {
		return false, nil
	}
	return r != nil, err
}
