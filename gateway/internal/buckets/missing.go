package buckets

import (
	"context"
	"errors"
	"fmt"
	"os"
	"sync"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/objectstore"
)

// missingDir is a directory bucket that holds volumes and is not there now: a file system that is not
// mounted, most likely. Opening it would make a second bucket in its place, in which writes would be
// acknowledged and then hidden by the mount. It is a bucket that does not answer until the directory is back.
type missingDir struct {
	Lazy // opens with find
	dir  string
	open func(context.Context) (objectstore.Bucket, error)

	mu     sync.Mutex // guards bucket
	bucket objectstore.Bucket
}

// isMissing reports whether a directory holds no bucket, so that opening one there would make it, or fail because of what else is there.
func isMissing(dir string) bool { return !objectstore.HasBucket(dir) }

// find returns the bucket once its directory is there.
func (m *missingDir) find(ctx context.Context, _ string) (objectstore.Bucket, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.bucket != nil {
		return m.bucket, nil
	}
	if isMissing(m.dir) {
		return nil, fmt.Errorf("%w: the directory %s, which holds volumes, %w: mount or restore it", objectstore.ErrTransient, m.dir, errMissing)
	}
	var err error
	m.bucket, err = m.open(ctx)
	return m.bucket, err
}

// Close implements objectstore.Bucket.
func (m *missingDir) Close() error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.bucket == nil {
		return nil
	}
	return m.bucket.Close()
}

// CheckExists refuses a directory in which opening a bucket would make a new one.
func CheckExists(location objectstore.Location) error {
	if location.Scheme == "file" && isMissing(location.Dir) {
		if entries, _ := os.ReadDir(location.Dir); len(entries) > 0 {
			return api.Errorf(api.CodeNotFound, "there is no bucket at %s: the directory has no readable FORMAT file: check the path, or finish copying the bucket; to download from S3, use \"isergate bucket copy\"", location)
		}
		return api.Errorf(api.CodeNotFound, "there is no bucket at %s: the directory is missing or empty", location)
	}
	return nil
}

var errMissing = errors.New("is missing or empty, or contains other files")
