package doctor

import (
	"cmp"
	"context"
	"strings"

	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/objectstore"
)

const useLifecycle = `; "isergate bucket lifecycle URL" prints the whole rule`

// checkRetention reports what an S3 bucket keeps after garbage collection, or deletes or archives by
// itself.
func checkRetention(ctx context.Context, c store) []Finding {
	if !strings.HasPrefix(c.url, "s3:") {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	var r objectstore.Retention
	b, err := objectstore.Open(ctx, c.url, objectstore.Options{Upload: c.upload, Credentials: c.keys})
	if err == nil {
		defer b.Close()
		r, err = objectstore.DetectRetention(ctx, b)
	}
	f := Finding{Check: "retention", Result: Warning, Detail: r.String()}
	switch {
	case r.ExpiresCurrent:
		f.Result, f.Remedy = Failed, "remove that rule now, and run \"isergate volume verify\""
	case r.Archives != "":
		f.Result, f.Remedy = Failed, "remove that rule now, and copy the objects that it has moved back to a class with immediate access"
	case err != nil:
		f.Detail, f.Remedy = err.Error(), "check versioning and lifecycle rules at the store"
	case r.UnknownClass != "":
		f.Remedy = "remove that rule, unless objects of this class can be read without a restore"
	case r.KeepsDeleted():
		f.Remedy = "add a lifecycle rule that expires noncurrent versions and delete markers" + useLifecycle
	case len(r.Unreadable) > 0:
		f.Remedy = "grant these permissions, or set gc.min_age and gc.keeps_deleted if they apply: " + bucketsetup.Actions(r.Unreadable...)
	case r.KeepsMarkers:
		f.Detail += "; delete markers stay for ever, which slows down a restore of an earlier time"
		f.Remedy = "add ExpiredObjectDeleteMarker to the lifecycle rule" + useLifecycle
	default:
		f.Result, f.Detail = OK, cmp.Or(f.Detail, "no versioning, object lock, expiry or archiving found")
	}
	found := []Finding{f}
	if r.Versioned {
		found = append(found, checkRestore(ctx, b, r), checkVersions(ctx, b, c))
	}
	if r.LockDays > 0 {
		found = append(found, checkLocks(ctx, b, r, c))
	}
	return found
}
