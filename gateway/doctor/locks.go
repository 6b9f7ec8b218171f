package doctor

import (
	"context"
	"errors"
	"time"

	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
)

// lockMargin is how much longer than any upload the probe's object is locked. A store refuses to
// shorten a lock, and its clock may be ahead by the tolerance.
const lockMargin = 2 * siteclock.Tolerance

// checkLocks finds out whether the objects of a bucket with a default retention will stay locked.
func checkLocks(ctx context.Context, b objectstore.Bucket, r objectstore.Retention, c store) Finding {
	f := Finding{Check: "locks", Result: Warning}
	if !c.extendLocks {
		f.Detail = "bucket.extend_locks is off, so an object's lock ends " + units.Count(r.LockDays, "day") +
			" after its upload, even if it holds live data; a key that may delete versions can then destroy it"
		f.Remedy = "set bucket.extend_locks=true, unless the store is Ceph radosgw or SeaweedFS, which cannot extend locks safely"
		return f
	}
	switch err := tryExtension(ctx, b, r); {
	case err == nil:
		f.Result, f.Detail = OK, "this key can extend locks"+c.whoseKey()
	case errors.Is(err, objectstore.ErrLockRedates):
		f.Detail, f.Remedy = "the gateway will not extend locks: "+err.Error(), "set bucket.extend_locks=false, and protect old objects with a mirror"
	case objectstore.Classify(err) == objectstore.ClassDenied:
		f.Detail = "this key cannot extend locks, so those of old objects will end" + c.whoseKey()
		f.Remedy = "allow " + bucketsetup.Actions(bucketsetup.ExtendLocks) + " for locks of " + units.Count(r.LockDays+2, "day") + usePolicy
	default:
		f.Detail, f.Remedy = "cannot try whether this key can extend locks: "+err.Error(), "try again"
	}
	return f
}

// tryExtension extends the lock of an object of its own. It uses the store's date, because a lock
// that a wrong local date has made too long cannot be shortened.
func tryExtension(ctx context.Context, b objectstore.Bucket, r objectstore.Retention) error {
	ctx, clock := siteclock.OfStore(ctx)
	_, err := b.List(ctx, "probe/", "", 1) // the reply sets the clock
	if err != nil {
		return err
	}
	until := clock.Now().Add(time.Duration(r.LockDays)*24*time.Hour + lockMargin).Truncate(time.Second)
	return objectstore.ProbeLocks(ctx, b, objectstore.Lock{Mode: r.LockMode, Until: until})
}
