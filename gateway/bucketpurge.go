package gateway

import (
	"context"
	"errors"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// BucketPurge deletes the objects of a volume that its site has deleted, or finishes an interrupted
// purge. It needs no gateway and no master key.
type BucketPurge struct {
	URL, UUID string
	// Options are those that the bucket is opened with. A purge writes tombstones and fences.
	Options objectstore.Options
	// Force also purges a volume that has holds, or is not recorded as deleted. A gateway that still serves it is fenced.
	Force bool
}

// PurgeResult is the outcome of a BucketPurge.
type PurgeResult struct {
	UUID           string `json:"uuid"`
	Bucket         string `json:"bucket"`
	ObjectsDeleted int    `json:"objects_deleted"`
	BytesKept      int64  `json:"bytes_kept"` // of tombstones, fences and what clones need
}

// Run purges the volume. It may be repeated.
func (p BucketPurge) Run(ctx context.Context) (PurgeResult, error) {
	id, err := parseVolumeUUID(p.UUID)
	if err != nil {
		return PurgeResult{}, err
	}
	if err := p.Options.Upload.Validate(); err != nil {
		return PurgeResult{}, api.Errorf(api.CodeInvalid, "%w", err)
	}
	b, err := openExisting(ctx, p.URL, p.Options)
	if err != nil {
		return PurgeResult{}, err
	}
	defer b.Close()
	out := PurgeResult{UUID: id.String(), Bucket: b.URL()}
	if err := checkConditionalPut(ctx, b, id); err != nil {
		return out, err
	}
	out.ObjectsDeleted, err = volumelog.PurgeDeleted(ctx, b, id, p.Force)
	if err == nil || errors.Is(err, volumelog.ErrNoVolume) {
		err = clearCopyMark(ctx, b, id, err)
	}
	if err != nil {
		return out, explainPurge(err, b.URL(), id)
	}
	remains, err := volumelog.ReadRemains(ctx, b, id)
	if err != nil {
		return out, api.Errorf(api.CodeUnavailable, "volume %s was purged, but its remains cannot be listed: %w", id, buckets.Advised(err))
	}
	if remains != nil {
		out.BytesKept = remains.Bytes
	}
	return out, nil
}

// checkConditionalPut refuses a store that would let both a purge and a concurrent restore succeed.
// Other failures are left to the purge, which must also work on a full store.
func checkConditionalPut(ctx context.Context, b objectstore.Bucket, id uuid.UUID) error {
	if found, _ := volumelog.Exists(ctx, b, id); !found {
		return nil // write nothing to a mistyped bucket
	}
	if _, err := objectstore.Probe(ctx, b); errors.Is(err, objectstore.ErrNoConditionalPut) {
		return api.Errorf(api.CodeConflict, "volume %s was not purged: %w: use --single-writer if nobody restores it meanwhile", id, err)
	}
	return nil
}

// clearCopyMark removes the mark of an unfinished copy, which may be all that the bucket has of the
// volume. It returns outcome if there is no mark.
func clearCopyMark(ctx context.Context, b objectstore.Bucket, id uuid.UUID, outcome error) error {
	marked, err := volumelog.ClearCopyMark(ctx, b, id)
	if marked {
		return err
	}
	return errors.Join(err, outcome)
}

func explainPurge(err error, url string, id uuid.UUID) error {
	switch {
	case errors.Is(err, volumelog.ErrPurgeIncomplete):
		return api.Errorf(api.CodeUnavailable, "volume %s is not fully purged: %w: repeat the command", id, buckets.Advised(err))
	case errors.Is(err, volumelog.ErrInUse):
		return api.Errorf(api.CodeConflict, "volume %s was not purged: %w: use \"isergate volume delete --purge\" on its gateway; "+
			"if that gateway is lost, or no longer lists the volume, repeat with --force", id, err)
	case errors.Is(err, volumelog.ErrHeld):
		return api.Errorf(api.CodeConflict, "volume %s was not purged: %w: restore it to keep that data, or repeat with --force", id, err)
	case errors.Is(err, volumelog.ErrNotOwner):
		return api.Errorf(api.CodeConflict, "volume %s was not purged: %w: it has just been restored or reopened", id, err)
	case errors.Is(err, volumelog.ErrNoVolume):
		return errNotInBucket(url, id)
	}
	return api.Errorf(api.CodeUnavailable, "volume %s was not purged: %w", id, buckets.Advised(err))
}

func errNotInBucket(url string, id uuid.UUID) error {
	return api.Errorf(api.CodeNotFound, "there is no volume %s in %s: see \"isergate bucket inspect %s\"", id, url, buckets.Quote(url)).Because(api.ReasonVolumeNotFound)
}

func parseVolumeUUID(text string) (uuid.UUID, error) {
	id, err := uuid.Parse(text)
	if err != nil || id == uuid.Nil {
		return id, api.Errorf(api.CodeInvalid, "%.80q is not the UUID of a volume: \"isergate bucket inspect URL\" lists them", text)
	}
	return id, nil
}
