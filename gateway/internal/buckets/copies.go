package buckets

import (
	"context"
	"errors"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// CheckLayout refuses a file-by-file upload of a directory bucket, unless a proper copy lies beside it.
func CheckLayout(ctx context.Context, b objectstore.Bucket) error {
	if first, err := b.List(ctx, "volumes/", "", 1); err != nil || len(first) > 0 && !strings.HasSuffix(first[0].Key, "=") {
		return nil // the caller's own requests report an outage
	}
	if uploaded, _ := objectstore.HoldsDirFiles(ctx, b); uploaded {
		return api.Errorf(api.CodeConflict, "%s holds a file-by-file upload of a directory bucket, whose files are not S3 objects: "+
			"run \"isergate bucket copy file:///DIRECTORY URL\" with an empty destination", b.URL())
	}
	return nil
}

// CheckCopied refuses a volume whose first copy to b was not finished. uuid.Nil means any volume.
func CheckCopied(ctx context.Context, b objectstore.Bucket, id uuid.UUID) error {
	incomplete, err := volumelog.IncompleteCopies(ctx, b)
	if err != nil {
		return api.Errorf(api.CodeUnavailable, "%w", Advised(err))
	}
	for _, found := range incomplete {
		if id == found || id == uuid.Nil {
			return api.Errorf(api.CodeConflict, "volume %s: %w", found, ErrIncompleteCopy)
		}
	}
	return nil
}

// ErrIncompleteCopy is the error of CheckCopied.
var ErrIncompleteCopy = errors.New("the copy is incomplete: run \"isergate bucket copy\" again; if its source is lost, restore this volume alone with --allow-loss")
