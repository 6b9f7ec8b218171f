package objectstore

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/isergate/isergate/objectstore/backoff"
)

// Errors of AsOf.
var (
	// ErrNotVersioned means that the bucket keeps no earlier versions of its objects.
	ErrNotVersioned = errors.New("the bucket keeps no versions")
	// ErrBeyondReach means that the bucket does not have the versions of the wanted time.
	ErrBeyondReach = errors.New("the time is out of reach")
)

var errPastIsReadOnly = errors.New("an earlier state of a bucket is read-only")

// AsOf returns a read-only view of a versioned S3 bucket, as it was at a time by the store's clock.
// The view has the puts and deletions that are dated before that time, rounded up to a whole second.
// So it never has a change without those that were complete when that change began.
//
// AsOf lists all versions once, and keeps the result in memory. Closing the view closes b.
func AsOf(ctx context.Context, b Bucket, at time.Time) (Bucket, error) {
	s, ok := asS3(b)
	switch {
	case !ok:
		return nil, fmt.Errorf("%w: only an S3 bucket with versioning does", ErrNotVersioned)
	case s.gcs:
		return nil, fmt.Errorf("%w in the form of S3: Google Cloud Storage is not supported", ErrNotVersioned)
	case at.After(time.Now()):
		return nil, fmt.Errorf("%w: %s is in the future", ErrBeyondReach, stamp(at))
	}
	h := history{cut: at.Add(time.Second - 1).Truncate(time.Second), current: map[string]version{}}
	if err := backoff.Sleep(ctx, time.Until(h.cut)); err != nil {
		return nil, err
	}
	r, _ := DetectRetention(ctx, s) // the listing decides if the settings cannot be read
	if days := max(r.VersionDays, r.LockDays); r.VersionDays > 0 && time.Since(at).Hours() > 24*float64(days) {
		return nil, fmt.Errorf("%w: the bucket keeps deleted objects for %d days; choose a later time, or disable its lifecycle rule and try with what is left",
			ErrBeyondReach, days)
	}
	if err := s.eachVersion(ctx, h.add); Classify(err) == ClassDenied {
		return nil, fmt.Errorf("cannot list the bucket's versions, which needs s3:ListBucketVersions: %w", err)
	} else if err != nil {
		return nil, fmt.Errorf("cannot list the bucket's versions: %w", err)
	}
	view := &pastBucket{Bucket: b, s3: s, objects: h.objects()}
	switch {
	case !h.versioned && !r.Versioned:
		return nil, fmt.Errorf("%w: versioning was never enabled for these objects", ErrNotVersioned)
	case len(h.current) == 0 && !h.oldest.IsZero():
		return nil, fmt.Errorf("%w: the oldest version is of %s", ErrBeyondReach, stamp(h.oldest))
	}
	if i := slices.IndexFunc(view.objects, func(v version) bool { return v.Size > 0 }); i >= 0 {
		if _, err := view.GetRange(ctx, view.objects[i].Key, 0, make([]byte, 1)); Classify(err) == ClassDenied {
			return nil, fmt.Errorf("cannot read the bucket's versions, which needs s3:GetObjectVersion: %w", err)
		}
	}
	return view, nil
}

func stamp(t time.Time) string { return t.UTC().Format(time.RFC3339) }

// history finds the newest entry of each key before cut. The keys may come in any order.
type history struct {
	cut       time.Time
	current   map[string]version
	oldest    time.Time
	versioned bool      // some entry has a version ID
	ulids     bool      // some ID is a ULID
	replaced  []version // noncurrent versions without an ID
}

func (h *history) add(v version) {
	created, isULID := ulidTime(v.id)
	if isULID {
		v.Modified, h.ulids = created, true
	}
	if v.id != nullVersion {
		h.versioned = true
	} else if !v.latest && !v.marker {
		h.replaced = append(h.replaced, v)
	}
	if h.oldest.IsZero() || v.Modified.Before(h.oldest) {
		h.oldest = v.Modified
	}
	if old, found := h.current[v.Key]; v.Modified.Before(h.cut) && (!found || v.supersedes(old, isULID)) {
		h.current[v.Key] = v
	}
}

// supersedes compares v with an entry of the same key that was listed before it. Within one second
// the listing's order decides, because a store may date markers and versions with different precision.
func (v version) supersedes(listed version, isULID bool) bool {
	switch {
	case v.latest || listed.latest:
		return v.latest
	case isULID && listed.id != nullVersion:
		return v.id > listed.id
	}
	return v.Modified.Unix() > listed.Modified.Unix()
}

// objects returns the state at cut, sorted by key.
func (h *history) objects() (all []version) {
	for _, v := range h.replaced {
		// versitygw has lost the date of such a version, which is older than versioning.
		if _, found := h.current[v.Key]; h.ulids && !found {
			h.current[v.Key] = v
		}
	}
	for _, v := range h.current {
		if !v.marker {
			all = append(all, v)
		}
	}
	slices.SortFunc(all, func(x, y version) int { return strings.Compare(x.Key, y.Key) })
	return all
}

// pastBucket reads fixed versions. List and Head make no request. It has no Unwrap method, so that
// nothing reaches the present bucket through it.
type pastBucket struct {
	Bucket  // for URL and Close
	s3      *s3Bucket
	objects []version // sorted by key
}

func (p *pastBucket) search(key string) (int, bool) {
	return slices.BinarySearchFunc(p.objects, key, func(v version, key string) int { return strings.Compare(v.Key, key) })
}

func (p *pastBucket) find(op Op, key string) (*version, error) {
	if err := checkKey(op, key); err != nil {
		return nil, err
	}
	i, found := p.search(key)
	if !found {
		return nil, fail(op, key, ErrNotFound, nil)
	}
	return &p.objects[i], nil
}

func (p *pastBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	v, err := p.find(OpGet, key)
	if err != nil {
		return nil, err
	}
	return p.s3.get(ctx, key, &v.id, limit)
}

func (p *pastBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	if err := checkRange(key, off); err != nil {
		return 0, err
	}
	v, err := p.find(OpGetRange, key)
	if err != nil || len(into) == 0 || off >= v.Size {
		return 0, err
	}
	return p.s3.getRange(ctx, key, &v.id, off, into)
}

func (p *pastBucket) Head(_ context.Context, key string) (Info, error) {
	v, err := p.find(OpHead, key)
	if err != nil {
		return Info{}, err
	}
	return v.Info, nil
}

func (p *pastBucket) List(_ context.Context, prefix, startAfter string, limit int) (page []Info, _ error) {
	if err := checkList(prefix, startAfter, limit); err != nil {
		return nil, err
	}
	i, _ := p.search(max(prefix, startAfter+"\x00"))
	for ; i < len(p.objects) && len(page) < limit && strings.HasPrefix(p.objects[i].Key, prefix); i++ {
		page = append(page, p.objects[i].Info)
	}
	return page, nil
}

func (p *pastBucket) PutIfAbsent(_ context.Context, key string, _ []byte) error {
	return fail(OpPut, key, ErrUnsupported, errPastIsReadOnly)
}

func (p *pastBucket) Delete(context.Context, ...string) error {
	return fail(OpDelete, "", ErrUnsupported, errPastIsReadOnly)
}
