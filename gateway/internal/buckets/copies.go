package buckets

import (
	"context"
	"errors"
	"fmt"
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

// ErrIncompleteCopy explains volumelog.ErrCopyUnfinished to an operator.
var ErrIncompleteCopy = errors.New("the copy is incomplete: run \"isergate bucket copy\" again; if its source is lost, restore this volume alone with --allow-loss")

// Refusal returns the error for an obstacle to the restore of a volume, with its remedy.
// It returns other errors, and nil, unchanged.
func Refusal(id uuid.UUID, err error) error {
	switch {
	case errors.Is(err, volumelog.ErrCopyUnfinished):
		return api.Errorf(api.CodeConflict, "volume %s: %w", id, ErrIncompleteCopy)
	case errors.Is(err, volumelog.ErrImportUnfinished):
		return api.Errorf(api.CodeConflict, `%w: if the import finished, run "isergate volume verify %s" on its gateway, `+
			"or restore it with --allow-loss; otherwise import the image again", volumelog.ErrImportUnfinished, id).Because(api.ReasonImportUnfinished)
	case errors.Is(err, volumelog.ErrDiskUnreadable):
		return fmt.Errorf("%w: put an intact copy of the object back, or restore with --new-identity", err)
	case errors.Is(err, volumelog.ErrUnpinned):
		return api.Errorf(api.CodeConflict, "%w; a mirror or a copy keeps purged clones in this state, so you may not need it: "+
			"to get it back, restore it with --allow-loss, and run \"isergate volume flatten\" at once", err)
	}
	return err
}

// CheckRecords returns the Refusal for the first obstacle that volumelog.ExamineRecords finds, other
// than those waived.
func CheckRecords(ctx context.Context, b objectstore.Bucket, id uuid.UUID, waived ...error) (volumelog.Disk, error) {
	report, err := volumelog.ExamineRecords(ctx, b, id)
	if err != nil {
		return report.Disk, api.Errorf(api.CodeUnavailable, "%w", Advised(err))
	}
	return report.Disk, Refusal(id, report.Err(waived...))
}

// CheckBeforeRestore is CheckRecords for a volume that may be absent. A first copy can begin at any
// moment, so the lack of its mark counts only after the volume has been seen in the bucket.
func CheckBeforeRestore(ctx context.Context, b objectstore.Bucket, id uuid.UUID, waived ...error) (volumelog.Disk, error) {
	seen, err := volumelog.Exists(ctx, b, id)
	if err != nil {
		return volumelog.Disk{}, api.Errorf(api.CodeUnavailable, "%w", Advised(err))
	}
	disk, err := CheckRecords(ctx, b, id, waived...)
	if err == nil && !seen {
		err = fmt.Errorf("%w: %v", volumelog.ErrNoVolume, id)
	}
	return disk, err
}

// DiskObstacles are for a caller of CheckRecords to waive if it reads only the log or a snapshot.
var DiskObstacles = []error{volumelog.ErrImportUnfinished, volumelog.ErrDiskUnreadable}
