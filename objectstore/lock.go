package objectstore

import (
	"context"
	"crypto/rand"
	"errors"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	smithyhttp "github.com/aws/smithy-go/transport/http"

	"github.com/isergate/isergate/objectstore/backoff"
)

// The operations of Locker, as errors name them.
const (
	opGetLock Op = "get_lock"
	opSetLock Op = "set_lock"
)

var withContentMD5 = s3.WithAPIOptions(smithyhttp.AddContentChecksumMiddleware)

// Lock is the retention of one object under S3 Object Lock. The zero Lock means none.
type Lock struct {
	Mode  string // COMPLIANCE or GOVERNANCE
	Until time.Time
}

// Locker reads and extends the locks of a bucket's current objects. Its methods may be called
// concurrently, and do not retry. A missing object is ErrNotFound.
type Locker interface {
	// Retention is DetectRetention.
	Retention(ctx context.Context) (Retention, error)
	// Lock returns the lock of an object, which may have ended.
	Lock(ctx context.Context, key string) (Lock, error)
	// SetLock replaces the lock of an object. The store refuses to shorten one.
	SetLock(ctx context.Context, key string, l Lock) error
}

// LockerOf returns the Locker of the bucket that b is, or that its Unwrap method leads to. It makes no
// request, so the store may still lack Object Lock.
func LockerOf(b Bucket) (Locker, bool) {
	if l, ok := b.(Locker); ok {
		return l, true
	} else if wrapper, ok := b.(Wrapper); ok {
		return LockerOf(wrapper.Unwrap())
	}
	return nil, false
}

// Retention is Locker's.
func (b *s3Bucket) Retention(ctx context.Context) (Retention, error) { return DetectRetention(ctx, b) }

// Lock is Locker's.
func (b *s3Bucket) Lock(ctx context.Context, key string) (Lock, error) {
	ctx, end, err := b.begin(ctx, opGetLock, key)
	if err != nil {
		return Lock{}, err
	}
	defer end()
	out, err := b.client.GetObjectRetention(ctx, &s3.GetObjectRetentionInput{Bucket: &b.loc.Bucket, Key: aws.String(b.root + key)})
	switch _, code, _ := httpStatus(err); {
	case code == "NoSuchObjectLockConfiguration", code == "ObjectLockConfigurationNotFoundError": // the second is Ceph's
		return Lock{}, nil
	case err != nil:
		return Lock{}, b.lockError(ctx, opGetLock, key, err)
	case out.Retention == nil:
		return Lock{}, nil
	}
	return Lock{string(out.Retention.Mode), aws.ToTime(out.Retention.RetainUntilDate)}, nil
}

// SetLock is Locker's.
func (b *s3Bucket) SetLock(ctx context.Context, key string, l Lock) error {
	ctx, end, err := b.begin(ctx, opSetLock, key)
	if err != nil {
		return err
	}
	defer end()
	_, err = b.client.PutObjectRetention(ctx, &s3.PutObjectRetentionInput{
		Bucket: &b.loc.Bucket, Key: aws.String(b.root + key),
		Retention: &types.ObjectLockRetention{Mode: types.ObjectLockRetentionMode(l.Mode), RetainUntilDate: aws.Time(l.Until.UTC())},
	}, withContentMD5) // MinIO before 2025 requires it
	if err != nil {
		return b.lockError(ctx, opSetLock, key, err)
	}
	return nil
}

// lockError is s3Error for a request that a store refuses with 405 if the object is a delete marker.
func (b *s3Bucket) lockError(ctx context.Context, op Op, key string, err error) error {
	if status, _, _ := httpStatus(err); status == http.StatusMethodNotAllowed {
		if _, err := b.Head(ctx, key); Classify(err) == ClassNotFound {
			return fail(op, key, ErrNotFound, nil)
		}
	}
	return b.s3Error(ctx, op, key, err)
}

// ErrLockRedates means that the store gives an object a new date when its lock is extended, as Ceph 16
// does. AsOf would then miss the object at all earlier times.
var ErrLockRedates = errors.New("the store changes an object's date when its lock is extended, which would hide it from restores of earlier times")

// ProbeLocks finds out whether locks can be extended without harm. It uploads an object below probe/,
// gives it the lock l and deletes it, which takes over a second. b must have a Locker.
func ProbeLocks(ctx context.Context, b Bucket, l Lock) error {
	locker, ok := LockerOf(b)
	if !ok {
		return fail(opSetLock, "", ErrUnsupported, nil)
	}
	key := "probe/" + rand.Text() + "/lock"
	if err := b.PutIfAbsent(ctx, key, []byte("lock\n")); err != nil {
		return err
	}
	defer func() { _ = b.Delete(ctx, key) }() // a leftover does no harm
	before, err := b.Head(ctx, key)
	if err != nil {
		return err
	}
	if err := backoff.Sleep(ctx, 1100*time.Millisecond); err != nil { // dates have whole seconds
		return err
	}
	if err := locker.SetLock(ctx, key, l); err != nil {
		return err
	}
	after, err := b.Head(ctx, key)
	if err == nil && !after.Modified.Equal(before.Modified) {
		return ErrLockRedates
	}
	return err
}
