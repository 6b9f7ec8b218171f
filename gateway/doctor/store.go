package doctor

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/config"
	"github.com/isergate/isergate/gateway/internal/buckets"
	"github.com/isergate/isergate/gateway/internal/host"
	"github.com/isergate/isergate/gateway/internal/sitesettings"
	"github.com/isergate/isergate/objectstore"
)

// store is a bucket, and how the gateway opens it.
type store struct {
	url          string
	singleWriter bool
	extendLocks  bool
	upload       objectstore.UploadOptions
	keys         *objectstore.Credentials // nil: those of the environment
}

// whoseKey ends a finding about a key's permissions. The shell's key need not be the gateway's.
func (c store) whoseKey() string {
	if c.keys != nil {
		return ""
	}
	return " (tried with the credentials given to this command: make sure that they are the gateway's)"
}

// ProbeBucket checks the bucket of new volumes: the configured one, or the mirror that has replaced
// it. It also returns how far the store's clock is ahead.
func ProbeBucket(ctx context.Context, c config.Bucket, mirrors []catalog.Mirror) ([]Finding, time.Duration) {
	return ProbeBucketWith(ctx, c, mirrors, nil)
}

// ProbeBucketWith is ProbeBucket with the site's S3 key, which may be nil.
func ProbeBucketWith(ctx context.Context, c config.Bucket, mirrors []catalog.Mirror, key *objectstore.Credentials) ([]Finding, time.Duration) {
	location, _ := objectstore.ParseURL(c.URL) // checkBucket reports an invalid URL
	site := catalog.State{Mirrors: mirrors}
	s, home := store{url: c.URL, singleWriter: c.SingleWriter, upload: c.Upload()}, site.Replacement(location.String())
	if home != location.String() {
		s = store{url: home}
	}
	s.extendLocks = c.ExtendLocks
	s.keys = cmp.Or(buckets.Credentials(site.MirrorAt(home)), key)
	if s.upload == (objectstore.UploadOptions{}) {
		s.upload = buckets.Upload(site.MirrorAt(home))
	}
	f, skew := checkBucket(ctx, s)
	if f.Result == Failed {
		return []Finding{f}, skew
	}
	return append([]Finding{f}, checkRetention(ctx, s)...), skew
}

// checkStore finds out which bucket and keys are in force, and probes them.
func checkStore(ctx context.Context, c *config.Config) ([]Finding, time.Duration) {
	site, _ := catalog.StoredSettings(c.DataDir) // a new node has none
	key := sitesettings.Resolve(*c, site).S3Key
	if node, err := api.NewClient("unix:"+c.API.Socket, api.ClientOptions{}); err == nil {
		defer node.Close()
		if switched, err := usesMirror(ctx, node); switched {
			return probeThrough(ctx, node)
		} else if err == nil {
			return ProbeBucketWith(ctx, c.Bucket, nil, key)
		}
	}
	mirrors, err := storedMirrors(c.DataDir)
	found, skew := ProbeBucketWith(ctx, c.Bucket, mirrors, key)
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		found = append(found, Finding{"mirrors", Skipped, "cannot tell whether a mirror has replaced the bucket: " + err.Error(), "run as the gateway's user, or while the gateway serves"})
	}
	return found, skew
}

// usesMirror reports whether a running gateway stores new volumes in one of its mirrors.
func usesMirror(ctx context.Context, node *api.Client) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, Timeout)
	defer cancel()
	s, err := node.Status(ctx)
	if err != nil || s.Bucket.Configured != "" {
		return err == nil, err
	}
	mirrors, _ := node.Mirrors(ctx) // an older release has none
	return slices.ContainsFunc(mirrors, func(m api.Mirror) bool { return m.URL == s.Bucket.URL }), nil
}

// probeThrough leaves the probe to the gateway, which does not reveal the keys of a mirror.
func probeThrough(ctx context.Context, node *api.Client) (found []Finding, skew time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, 3*Timeout)
	defer cancel()
	p, err := node.ProbeBucket(ctx)
	if err != nil {
		return []Finding{{"bucket", Skipped, "a mirror has replaced the bucket, and the gateway did not probe it: " + err.Error(), "upgrade the gateway if it runs an older release"}}, 0
	}
	for _, c := range p.Checks {
		found = append(found, Finding{c.Check, Result(c.Result), c.Detail, c.Remedy})
	}
	return found, time.Duration(p.ClockSkewSeconds * float64(time.Second))
}

// storedMirrors reads the mirrors of a stopped gateway. Opening a Raft log may write to it, so that
// needs the gateway's user and lock.
func storedMirrors(dataDir string) (_ []catalog.Mirror, err error) {
	var stat unix.Stat_t
	if unix.Stat(filepath.Join(dataDir, "cluster"), &stat) != nil {
		return catalog.StoredMirrors(dataDir)
	} else if int(stat.Uid) != os.Geteuid() {
		return nil, fmt.Errorf("%s belongs to another user", dataDir)
	}
	lock, err := host.LockDir(dataDir)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, lock.Release()) }()
	return catalog.StoredMirrors(dataDir)
}
