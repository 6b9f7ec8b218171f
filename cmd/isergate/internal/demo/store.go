package demo

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"os"
	"path"
	"regexp"
	"strings"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/storeterms"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	prefixStem = "isergate-demo-"
	// removalLimit bounds the removal of a prefix, and lateUploads is the wait for requests that were
	// on their way when the nodes were killed.
	removalLimit = 2 * time.Minute
	lateUploads  = 2 * time.Second
)

var demoPrefix = regexp.MustCompile(`(^|/)` + prefixStem + `[a-z2-7]{12}$`)

// store is a prefix of the user's bucket that belongs to one demo.
type store struct {
	location  objectstore.Location
	retention objectstore.Retention
	unknown   bool // the retention could not be read
}

// ownPart returns the field of a location that ends with the demo's prefix.
func ownPart(l *objectstore.Location) *string {
	if l.Scheme == "file" {
		return &l.Dir
	}
	return &l.Prefix
}

// newStore chooses an unused prefix below a URL. It writes nothing.
func newStore(ctx context.Context, url string) (*store, error) {
	location, err := objectstore.ParseURL(url)
	if err == nil && location.Scheme == "mem" {
		err = errors.New("the nodes cannot share a bucket in memory")
	}
	if err != nil {
		return nil, api.Errorf(api.CodeInvalid, "--bucket: %w", err)
	}
	s := &store{location: location}
	own := ownPart(&s.location)
	*own = path.Join(*own, prefixStem+strings.ToLower(rand.Text()[:12]))
	if location.Scheme == "file" {
		if _, err := os.Stat(location.Dir); err != nil {
			return nil, api.Errorf(api.CodeInvalid, "--bucket: %w", err)
		}
		return s, nil
	}
	b, err := objectstore.Open(ctx, s.url(), objectstore.Options{})
	if err != nil {
		return nil, unusable(location, err)
	}
	defer b.Close()
	found, err := objectstore.WithRetry(b, objectstore.StandardRetries()).List(ctx, "", "", 1)
	if err == nil && len(found) > 0 {
		err = errors.New("the store lists objects below a new prefix")
	}
	if err != nil {
		return nil, unusable(location, err)
	}
	s.retention, err = objectstore.DetectRetention(ctx, b)
	s.unknown = err != nil || len(s.retention.Unreadable) > 0
	return s, nil
}

func unusable(l objectstore.Location, err error) error {
	if advice := strings.Replace(objectstore.Advice(err), "; the gateway keeps trying", "", 1); advice != "" {
		err = fmt.Errorf("%w. %s", err, advice)
	}
	return fmt.Errorf("cannot use %s: %w", api.ReadableURLs(l.String()), err)
}

func (s *store) url() string { return s.location.String() }

func (s *store) String() string { return api.ReadableURLs(s.url()) }

// leftBehind returns the store that a killed demo has recorded, if its URL has the form of a demo's.
func leftBehind(url string) *store {
	location, err := objectstore.ParseURL(url)
	if err != nil || !demoPrefix.MatchString(*ownPart(&location)) {
		return nil
	}
	return &store{location: location}
}

// adjoins reports whether two demos were given the same URL.
func (s *store) adjoins(other *store) bool {
	parent := func(l objectstore.Location) string {
		*ownPart(&l) = path.Dir(*ownPart(&l))
		return l.String()
	}
	return parent(s.location) == parent(other.location)
}

// announcement says what the demo will do to the store, and what that may cost.
func (s *store) announcement() string {
	text := fmt.Sprintf("The demo writes only below this new prefix, and removes it when it stops:\n  %s\n", s)
	text += fmt.Sprintf("It stops by itself after %d MiB of uploads, %d MiB of downloads or %d requests.", storeLimit.uploaded/mib, storeLimit.downloaded/mib, storeLimit.requests)
	terms := storeterms.OfBucket(s.url())
	if terms.Sources == nil { // the nodes' default prices follow the same rule
		text += fmt.Sprintf("\nThere are no built-in prices for %s, so the demo's estimates assume those of Amazon S3."+
			"\nAt those prices, the limits would cost about USD %.2f.", terms.Name, s.price(storeterms.Amazon))
	} else if terms.EgressPerGiB+terms.PutPerThousand > 0 || s.retention.MinAge > 0 {
		text += fmt.Sprintf("\nThat may cost about USD %.2f, at the built-in prices for %s.", s.price(terms), terms.Name)
	}
	return text + "\n" + s.remains() + "If the demo is killed, the prefix stays until you run the same command here again.\n\n"
}

// price is the cost of reaching all limits, with at least a month of storage.
func (s *store) price(t *storeterms.Terms) float64 {
	const gib = 1 << 30
	days := max(30, float64(s.retention.LockDays), float64(s.retention.VersionDays), s.retention.MinAge.Hours()/24)
	return float64(storeLimit.requests)/1000*max(t.PutPerThousand, t.GetPerThousand) +
		float64(storeLimit.downloaded)/gib*t.EgressPerGiB + float64(storeLimit.uploaded)/gib*t.StoragePerGiB*days/30
}

// remains returns lines on what the removal of the prefix does not free.
func (s *store) remains() (text string) {
	switch r := s.retention; {
	case r.KeepsDeleted():
		text = "The bucket has versioning, so the uploads stay as old versions, and are billed, until you delete those.\n"
	case r.Versioned:
		text = fmt.Sprintf("The bucket has versioning, so the uploads stay as old versions, and are billed, for %s.\n", units.Count(r.VersionDays, "day"))
	case s.unknown:
		text = "The bucket's settings cannot be read. If it has versioning, the uploads stay as old versions.\n"
	}
	if days := s.retention.LockDays; days > 0 {
		text += fmt.Sprintf("Object Lock keeps those versions from being deleted until they are %s old.\n", units.Count(days, "day"))
	}
	return text
}

// remove deletes the prefix, also after ctx has ended. The nodes must have exited.
func (s *store) remove(ctx context.Context) error {
	if s.location.Scheme == "file" {
		return os.RemoveAll(s.location.Dir)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), removalLimit)
	defer cancel()
	b, err := objectstore.Open(ctx, s.url(), objectstore.Options{})
	if err != nil {
		return err
	}
	defer b.Close()
	return empty(ctx, objectstore.WithRetry(b, objectstore.RetryOptions{}))
}

// empty deletes all objects, and returns once none has come for lateUploads.
func empty(ctx context.Context, b objectstore.Bucket) error {
	for waited := false; ; {
		page, err := b.List(ctx, "", "", 1000)
		if err != nil || len(page) == 0 && waited {
			return err
		}
		keys := make([]string, len(page))
		for i, o := range page {
			keys[i] = o.Key
		}
		if waited = len(keys) == 0; waited {
			err = backoff.Sleep(ctx, lateUploads)
		} else {
			err = b.Delete(ctx, keys...)
		}
		if err != nil {
			return err
		}
	}
}
