package doctor

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/internal/mockstore"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/buckettest"
)

func TestLocksThatNobodyExtends(t *testing.T) {
	url := mockBucket(t, mockstore.Options{Settings: map[string]string{
		"versioning": "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>",
		"object-lock": "<ObjectLockConfiguration><ObjectLockEnabled>Enabled</ObjectLockEnabled>" +
			"<Rule><DefaultRetention><Mode>COMPLIANCE</Mode><Days>20</Days></DefaultRetention></Rule></ObjectLockConfiguration>",
	}}).url
	found, _ := ProbeBucket(t.Context(), config.Bucket{URL: url}, nil)
	expect(t, Warning, "ends 20 days after its upload", found...)
}

// lockRecorder remembers the last lock that was asked for.
type lockRecorder struct {
	*buckettest.Locked
	until time.Time
}

func (b *lockRecorder) SetLock(ctx context.Context, key string, l objectstore.Lock) error {
	b.until = l.Until
	return b.Locked.SetLock(ctx, key, l)
}

func TestExtensionIsTried(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, b := t.Context(), &lockRecorder{Locked: buckettest.NewLocked(10)}
		r, _ := b.Retention(ctx)
		check := func() Finding { return checkLocks(ctx, b, r, store{extendLocks: true}) }
		expect(t, OK, "can extend", check())
		if extra := time.Until(b.until) - 10*24*time.Hour; extra <= 0 || extra > time.Hour {
			t.Errorf("the lock outlasts the default by %v", extra)
		}
		b.Fail(nil, objectstore.ErrDenied)
		expect(t, Warning, "allow s3:PutObjectRetention", check())
		b.Fail(nil, objectstore.ErrTransient)
		expect(t, Warning, "try again", check())
		b.Fail(nil, nil)
		b.Redate()
		expect(t, Warning, "bucket.extend_locks=false", check())
		if left, err := b.List(ctx, "", "", 1); err != nil || len(left) > 0 {
			t.Error(left, err)
		}
	})
}
