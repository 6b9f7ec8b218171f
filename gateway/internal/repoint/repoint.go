// Package repoint switches running volumes from one bucket to a copy of it.
//
// The catalogue names each volume's bucket, and every node follows it (Routes). Only a volume's
// owner changes that entry. It pauses uploads, verifies that the copy holds everything it has
// uploaded, commits the new URL within its ownership term, and resumes. So no upload counts as done
// that is missing from the bucket in the catalogue, wherever a crash or failover interrupts.
package repoint

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/internal/rules"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// The values of api.RepointStep.Step.
const (
	stepOrigin  = "origin"  // the owner reports the epoch of a clone's origin
	stepPrepare = "prepare" // the owner catches the copy up and verifies it
	stepProbe   = "probe"   // another node checks that it sees the copy
	stepSwitch  = "switch"  // the owner verifies again with uploads paused, and commits
)

// oldBucketTimeout is how long the old bucket may take to respond before it counts as unreachable.
const oldBucketTimeout = 5 * time.Second

var errUnused = errors.New("no volume uses bucket")

// Service implements api.BucketService for one node, alone or in a cluster.
type Service struct {
	Catalog catalog.Store
	Routes  *Routes
	// Engine returns the open volume, or nil if it could not be opened.
	Engine func(volume uuid.UUID) *cache.Volume
	Fleet  *fleet.Fleet
	Event  func(severity, kind string, volume uuid.UUID, text string)
	// Go runs f in the background; its context ends when the node stops.
	Go func(f func(context.Context))
	// Hold keeps the mirror at a URL, if there is one, off a volume. It may be nil.
	Hold func(ctx context.Context, url string, volume uuid.UUID) (release func())

	initCopies sync.Once
	copies     chan struct{} // see admitCopy
}

// RepointBucket implements api.BucketService. It switches no volume before all are verified.
func (s *Service) RepointBucket(ctx context.Context, r api.RepointBucket) (api.Repointed, error) {
	if err := normalize(&r); err != nil {
		return api.Repointed{}, err
	}
	out, err := s.repoint(ctx, api.RepointStep{RepointBucket: r})
	onlyLeftovers := errors.Is(err, errUnused) && len(s.leftoversIn(r.From)) > 0
	if err != nil && !onlyLeftovers {
		return out, err
	}
	left := s.describeLeftovers(ctx, r)
	if onlyLeftovers && len(s.volumesIn(r.To)) == 0 { // nothing has shown that the URL is right
		return api.Repointed{}, api.Errorf(api.CodeConflict, "nothing was switched:%s", units.Lines(left))
	}
	out.Warnings = append(out.Warnings, left...)
	return out, nil
}

// repoint sends r to the nodes, with each step in turn.
func (s *Service) repoint(ctx context.Context, r api.RepointStep) (api.Repointed, error) {
	if err := normalize(&r.RepointBucket); err != nil {
		return api.Repointed{}, err
	}
	if err := catalog.Refresh(s.Catalog); err != nil {
		return api.Repointed{}, err
	}
	volumes := s.volumesIn(r.From)
	c := &coordinator{Service: s, request: r, out: api.Repointed{Bucket: r.To, Volumes: []string{}}}
	c.diverged = map[uuid.UUID]string{}
	others := &unlisted{Service: s, request: r.RepointBucket, site: s.Fleet.Online}
	if r.SourceLost {
		others.copied, others.lost = map[uuid.UUID]carried{}, errSourceLost
	}
	if others.begun(ctx) { // a clone that is copied below may need a deleted parent
		others.carry(ctx)
	}
	if len(volumes) == 0 { // an earlier run may have switched them all
		if others.report(&c.out); len(c.out.Copied)+len(c.out.Warnings) == 0 && !r.Mirror {
			return c.out, api.Errorf(api.CodeNotFound, "%w %s: \"isergate status\" lists the buckets in use, and \"isergate bucket copy\" copies deleted volumes", errUnused, r.From)
		}
		return c.out, nil
	}
	for ; len(volumes) > 0; volumes = c.pending() { // some may be new
		waves := c.waves(ctx, volumes)
		if err := c.prepare(ctx, waves); err != nil {
			return c.out, err
		}
		if others.open(ctx) {
			others.carry(ctx) // before a switched parent can collect what the copy of a deleted clone needs
		}
		if err := c.switchAll(ctx, waves); err != nil {
			return c.out, err
		}
		if err := catalog.Refresh(s.Catalog); err != nil {
			return c.out, fmt.Errorf("the volumes were switched, but the check for new ones failed: %w; repeat the command", err)
		}
	}
	others.carry(ctx) // some may have been deleted meanwhile
	others.report(&c.out)
	return c.out, c.reportDiverged()
}

// volumesIn returns the volumes of a bucket without its leftovers, oldest first.
func (s *Service) volumesIn(bucket string) []catalog.Volume {
	volumes := slices.DeleteFunc(slices.Clone(s.Catalog.State().Volumes), func(v catalog.Volume) bool { return v.Bucket != bucket || rules.IsLeftover(&v) })
	slices.SortStableFunc(volumes, func(a, b catalog.Volume) int { return a.Created.Compare(b.Created) })
	return volumes
}

// movable reports whether v uses the bucket and is not being purged from it.
func movable(v *catalog.Volume, bucket string) bool {
	return v != nil && v.Bucket == bucket && (v.Deleting == nil || !v.Deleting.Purge)
}

// normalize validates both URLs and puts them in canonical form.
func normalize(r *api.RepointBucket) error {
	from, err := objectstore.ParseURL(r.From)
	if err != nil {
		return api.Errorf(api.CodeInvalid, "--from: %w", err)
	}
	to, err := objectstore.ParseURL(r.To)
	switch {
	case err != nil:
		return api.Errorf(api.CodeInvalid, "--to: %w", err)
	case from == to:
		return api.Errorf(api.CodeInvalid, "--from and --to name the same bucket")
	case to.Scheme == "mem":
		return api.Errorf(api.CodeInvalid, "--to: a mem: bucket loses its contents when the gateway stops")
	case to.Scheme == "file" && !objectstore.HasBucket(to.Dir):
		return api.Errorf(api.CodeConflict, "no bucket at %s: copy or mount it first", to)
	}
	r.From, r.To = from.String(), to.String()
	return nil
}

// RepointStep implements api.BucketService. The volume is named by UUID.
func (s *Service) RepointStep(ctx context.Context, volume string, r api.RepointStep) (api.Repointed, error) {
	id, err := uuid.Parse(volume)
	if err != nil || !slices.Contains([]string{stepOrigin, stepPrepare, stepProbe, stepSwitch}, r.Step) {
		return api.Repointed{}, api.Errorf(api.CodeInvalid, "invalid volume UUID %q or step %q", volume, r.Step)
	}
	if err := normalize(&r.RepointBucket); err != nil {
		return api.Repointed{}, err
	}
	ctx = fair.WithFlow(ctx, fair.Flow{Urgent: true}) // ahead of the backlogs of switched volumes
	m := &move{Service: s, request: r, id: id, release: func() {}, engine: s.Engine(id), result: api.Repointed{Bucket: r.To}}
	_, m.term = s.Fleet.Owner(id)
	if m.to, err = s.Routes.Open(ctx, r.To); err == nil {
		err = m.run(ctx, r.Step)
		m.release()
	}
	switch state := s.Catalog.State(); {
	case err != nil && r.Step != stepProbe && !errors.Is(err, catalog.ErrUncertain) && !m.unchanged(&state):
		err = errChanged // to a former owner, its successor's uploads look like a bad copy
	case errors.Is(err, volumelog.ErrBadCopy), errors.Is(err, cache.ErrPaused):
		err = api.Errorf(api.CodeConflict, "%w", err)
	case errors.Is(err, cache.ErrStandby), errors.Is(err, cache.ErrOpening):
		err = api.Errorf(api.CodeUnavailable, "%w", err).Because(reasonMoving)
	case err != nil && api.CodeOf(err) == api.CodeInternal:
		err = api.Errorf(api.CodeUnavailable, "%w", err)
	}
	return m.result, err
}
