// Package admission decides whether a site may begin to write to a bucket or mirror that another
// site uses. It only reads, and needs no master key. See "Admission" in gateway/DESIGN.md.
package admission

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/mirror"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/internal/standby"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Use is a way of beginning to write to a bucket.
type Use int

// The uses.
const (
	NewSite  Use = iota // it becomes the bucket of a new site
	TakeOver            // its volumes are restored, or it is inherited as a mirror
	Copy                // it gets the volumes of another bucket, by a copy or a repoint
	Mirror              // it becomes a new mirror
)

const (
	lookupTimeout   = 10 * time.Second // for one volume in a source that may be lost
	parallelLookups = 16
)

// CopyRemedy is the Remedy of the commands whose use is Copy.
const CopyRemedy = "use another bucket or prefix; if that site is gone, or you share the bucket on purpose, add --force"

// Request describes the caller of Check.
type Request struct {
	Use Use
	// Remedy ends the text of a refusal.
	Remedy string
	// Watcher spares later checks the wait for a heartbeat. It may be nil.
	Watcher *mirror.Watcher

	// The other fields are for Copy and Mirror.
	Sites     []uuid.UUID // on whose behalf the caller writes
	Source    objectstore.Bucket
	SourceURL string
	Volumes   []uuid.UUID     // to be copied
	Role      catalog.Standby // of the site that adds a mirror
}

// Refused reports whether an error of Check is a refusal, and not a failure to read the bucket.
func Refused(err error) bool {
	reason := api.ReasonOf(err)
	return reason == api.ReasonMirrorInUse || reason == api.ReasonBucketInUse
}

// Check refuses a use of b that would harm another site. If b has a recent heartbeat, it waits up to
// 25 seconds for the next.
func Check(ctx context.Context, b objectstore.Bucket, r Request) error {
	source, err := mirror.SourceOf(ctx, b)
	switch {
	case err != nil && !errors.Is(err, objectstore.ErrCorrupt):
		return err
	case source == "":
		return r.checkRecords(ctx, b, false)
	case source == r.SourceURL: // it gets the same logs from whoever copies them
		return nil
	}
	if err := r.checkMirror(ctx, b, source); err != nil {
		return err
	}
	return r.checkRecords(ctx, b, true)
}

func (r Request) checkMirror(ctx context.Context, b objectstore.Bucket, source string) error {
	refuse := func(why, remedy string) error {
		return rules.Conflict("%s is the mirror of %.300q%s: %s", b.URL(), source, why, remedy).Because(api.ReasonMirrorInUse)
	}
	if r.Use == NewSite {
		return refuse("", r.Remedy)
	}
	if r.Role.Role == catalog.Publishing { // it would take the other's claim for a promotion
		if term, by, err := standby.NewestClaim(ctx, b); err == nil && term >= r.Role.Term && by != r.Role.Claim {
			return refuse(", whose site publishes there for a standby, as this one would", "use another bucket or prefix")
		}
	}
	running, err := cmp.Or(r.Watcher, new(mirror.Watcher)).Running(ctx, b, mirror.HeartbeatPrefix)
	if running {
		return refuse(", whose site is still running", r.Remedy)
	}
	return err
}

// checkRecords finds the sites that store no heartbeat: in their first bucket, or while they are stopped.
func (r Request) checkRecords(ctx context.Context, b objectstore.Bucket, isMirror bool) error {
	if r.Use == TakeOver { // a lost site leaves its record too
		return nil
	}
	b = objectstore.WithRetry(b, objectstore.StandardRetries())
	recorded, err := standby.RecordedSites(ctx, b)
	if err != nil || len(recorded) == 0 {
		return err
	}
	unrecorded := func(site uuid.UUID) bool { return !slices.Contains(recorded, site) }
	if len(r.Sites) > 0 && !slices.ContainsFunc(r.Sites, unrecorded) {
		return nil // the caller uses it already
	}
	why := ""
	if r.Use == Copy || isMirror { // other volumes can lie beside that site's
		id, err := r.restoredElsewhere(ctx, b)
		if id == uuid.Nil {
			return err
		}
		why = fmt.Sprintf(", which would lose volume %s to a restore that was made elsewhere", id)
	}
	return rules.Conflict("%s holds another site (%.8s)%s: %s", b.URL(), recorded[0], why, r.Remedy).Because(api.ReasonBucketInUse)
}

// restoredElsewhere returns a volume whose copy would carry the fence of a restore into b, or zero.
func (r Request) restoredElsewhere(ctx context.Context, b objectstore.Bucket) (uuid.UUID, error) {
	found := make([]uuid.UUID, len(r.Volumes))
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(parallelLookups)
	for i, id := range r.Volumes {
		reads.Go(func() error {
			there, err := newestWriter(ctx, b, id)
			if there == nil {
				return err
			}
			here, err := newestWriter(ctx, r.Source, id)
			if err != nil {
				return errSource
			}
			if here != nil && here.Generation/volumelog.LineageStride > there.Generation/volumelog.LineageStride {
				found[i] = id
			}
			return nil
		})
	}
	err := reads.Wait()
	if errors.Is(err, errSource) && r.Use == Copy { // a repoint must work without it, and then copies no fence
		err = nil
	}
	return cmp.Or(found...), err
}

var errSource = errors.New("cannot read the source to compare the volumes")

// newestWriter returns nil for a log that is missing or damaged, which the copy itself reports.
func newestWriter(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*volumelog.Header, error) {
	ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
	defer cancel()
	h, err := volumelog.NewestWriter(ctx, b, id)
	if errors.Is(err, objectstore.ErrNotFound) || errors.Is(err, objectstore.ErrCorrupt) || errors.Is(err, volumelog.ErrPurged) {
		return nil, nil
	}
	return h, err
}
