package doctor

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

func TestRestoreReach(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const day = 24 * time.Hour
		ctx, b := t.Context(), buckettest.NewLocked(10)
		r, _ := b.Retention(ctx)
		if err := b.PutIfAbsent(ctx, "volumes/a", nil); err != nil {
			t.Fatal(err)
		}
		expect(t, OK, "up to 10 days; the oldest of 1 sampled objects is locked until 2000-01-11", checkRestore(ctx, b, r))
		time.Sleep(6 * day)
		expect(t, Warning, "bucket.extend_locks", checkRestore(ctx, b, r))
		time.Sleep(6 * day)
		expect(t, Warning, "no lock in force", checkRestore(ctx, b, r))
		b.Fail(objectstore.ErrDenied, nil)
		expect(t, Warning, "s3:GetObjectRetention", checkRestore(ctx, b, r))
		expect(t, OK, "no default lock", checkRestore(ctx, b, objectstore.Retention{Versioned: true}))
	})
}
