package doctor

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/internal/bucketsetup"
	"github.com/isergate/isergate/internal/siteclock"
	"github.com/isergate/isergate/objectstore"
)

// checkRestore says how far back a restore from a versioned bucket reaches. It reads the lock of the
// oldest object in one page of the listing; the gateway's problems cover all objects.
func checkRestore(ctx context.Context, b objectstore.Bucket, r objectstore.Retention) Finding {
	f := Finding{Check: "restore", Result: OK, Detail: buckets.DescribeReach(r)}
	locker, ok := objectstore.LockerOf(b)
	if !ok || r.LockDays == 0 {
		f.Detail += "; no default lock was found, so a key that may delete versions can destroy them"
		return f
	}
	page, _, err := objectstore.ListPage(ctx, b, "volumes/", "")
	if err != nil {
		f.Result, f.Remedy = Warning, "try again"
		f.Detail += "; cannot list the objects: " + err.Error()
	}
	if len(page) == 0 {
		return f
	}
	ctx, store := siteclock.OfStore(ctx)
	lock, err := locker.Lock(ctx, slices.MinFunc(page, func(x, y objectstore.Info) int { return x.Modified.Compare(y.Modified) }).Key)
	switch {
	case err != nil:
		f.Result, f.Remedy = Warning, "allow "+bucketsetup.Actions(bucketsetup.ReadLocks)+", and try again"
		f.Detail += "; cannot read a lock: " + err.Error()
		return f
	case store.Now().Before(lock.Until):
		f.Detail += fmt.Sprintf("; the oldest of %d sampled objects is locked until %s", len(page), lock.Until.UTC().Format(time.DateOnly))
	default:
		f.Detail += fmt.Sprintf("; the oldest of %d sampled objects has no lock in force", len(page))
	}
	if buckets.LockEndsSoon(r, lock.Until, store.Now()) {
		f.Result, f.Remedy = Warning, `set bucket.extend_locks; if it is set, see "isergate problem list"`
	}
	return f
}
