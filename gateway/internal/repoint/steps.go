package repoint

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/units"
	"github.com/isergate/isergate/objectstore/backoff"
)

// parallelVolumes matches the default of bucket.requests, because a step mostly sends one at a time.
const parallelVolumes = 32

// ownerAttempts, a second apart, outlast a failover with the default lease.
const ownerAttempts = 10

// coordinator sends the steps of one command to the nodes, and collects their results.
type coordinator struct {
	*Service
	request api.RepointStep
	nodes   map[uuid.UUID]api.BucketService

	mu       sync.Mutex // guards the rest while steps run
	out      api.Repointed
	gaps     []string             // a line for each volume that a mirror lacks data of
	diverged map[uuid.UUID]string // a line for each that has another history there, and is left out
}

// waves groups volumes so that each is in a later wave than its ancestors. A step changes only the
// copies of its volume and of that volume's descendants, so the steps of a wave can run in parallel.
//
// A clone's epochs follow that of its origin, so the origin's epoch orders a family without a clock.
// If an owner does not report it, as an older release does not, each volume gets its own wave.
func (c *coordinator) waves(ctx context.Context, oldestFirst []catalog.Volume) (waves [][]catalog.Volume) {
	byOrigin := map[uint64][]catalog.Volume{}
	if err := inParallel(oldestFirst, parallelVolumes, func(v catalog.Volume) error {
		owner, _ := c.Owner(v.ID)
		done, err := c.send(ctx, owner, v, stepOrigin)
		c.mu.Lock()
		defer c.mu.Unlock()
		byOrigin[done.OriginEpoch] = append(byOrigin[done.OriginEpoch], v)
		return err
	}); err != nil {
		return slices.Collect(slices.Chunk(oldestFirst, 1))
	}
	for _, epoch := range slices.Sorted(maps.Keys(byOrigin)) {
		waves = append(waves, byOrigin[epoch])
	}
	return waves
}

// prepare verifies the copy of every volume. It continues after a gap, so that the operator sees the
// whole loss before accepting it.
func (c *coordinator) prepare(ctx context.Context, waves [][]catalog.Volume) error {
	limit := parallelVolumes
	if c.request.Verify { // one volume already holds many whole objects in memory
		limit = 1
	}
	return c.each(waves, limit, func(v catalog.Volume) error {
		owner, err := c.runAtOwner(ctx, v, stepPrepare)
		if api.ReasonOf(err) == reasonGap || !c.remains(v) {
			return nil
		}
		for node := range c.nodes {
			if err == nil && node != owner {
				err = c.run(ctx, node, v, stepProbe)
			}
		}
		return err
	})
}

func (c *coordinator) switchAll(ctx context.Context, waves [][]catalog.Volume) error {
	if c.request.AllowLoss { // a parent would cancel a clone that the mirror still lacks
		slices.Reverse(waves)
	}
	return c.each(waves, parallelVolumes, func(v catalog.Volume) error {
		_, err := c.runAtOwner(ctx, v, stepSwitch)
		return err
	})
}

// each calls do for the volumes, wave by wave, and returns the command's error.
func (c *coordinator) each(waves [][]catalog.Volume, limit int, do func(catalog.Volume) error) (err error) {
	for _, wave := range waves {
		if err = inParallel(wave, limit, do); err != nil {
			break
		}
	}
	slices.Sort(c.out.Volumes)
	slices.Sort(c.out.Warnings)
	slices.Sort(c.gaps)
	switch {
	case len(c.gaps) > 0 && (err == nil || api.ReasonOf(err) == reasonGap):
		return refuseGaps(c.gaps, c.out.Volumes, c.request.AllowLoss)
	case err != nil && len(c.out.Volumes) > 0:
		return fmt.Errorf("%w (already switched: %s; repeat the command for the rest)", err, units.Names("volume", c.out.Volumes))
	}
	return err
}

// runAtOwner follows a volume that is changing its owner, and skips one that was deleted meanwhile.
func (c *coordinator) runAtOwner(ctx context.Context, v catalog.Volume, step string) (owner uuid.UUID, err error) {
	for attempt := 1; c.remains(v); attempt++ {
		owner, _ = c.Owner(v.ID)
		err = c.run(ctx, owner, v, step)
		if api.ReasonOf(err) != reasonMoving || attempt == ownerAttempts || backoff.Sleep(ctx, time.Second) != nil {
			return owner, err
		}
	}
	return owner, nil
}

func (c *coordinator) remains(v catalog.Volume) bool {
	state := c.Catalog.State()
	c.mu.Lock()
	defer c.mu.Unlock()
	return movable(state.VolumeByID(v.ID), c.request.From) && c.diverged[v.ID] == ""
}

// pending returns the volumes that are still to be switched.
func (c *coordinator) pending() []catalog.Volume {
	return slices.DeleteFunc(c.volumesIn(c.request.From), func(v catalog.Volume) bool { return c.diverged[v.ID] != "" })
}

// run sends a step and records its result.
func (c *coordinator) run(ctx context.Context, node uuid.UUID, v catalog.Volume, step string) error {
	done, err := c.send(ctx, node, v, step)
	c.mu.Lock()
	defer c.mu.Unlock()
	add(&c.out, done)
	switch {
	case err == nil:
		return nil
	case api.ReasonOf(err) == reasonDiverged:
		c.diverged[v.ID] = v.Name + ": " + err.Error()
		return nil
	case api.ReasonOf(err) == reasonGap:
		c.gaps = append(c.gaps, v.Name+": "+err.Error())
		return err
	case api.CodeOf(err) == api.CodeNotFound: // RepointStep never returns it: the route is unknown
		err = api.Errorf(api.CodeConflict, "its version cannot repoint: upgrade every node first")
	}
	if node != c.Catalog.State().Node {
		err = fmt.Errorf("node %s: %w", node, err)
	}
	return fmt.Errorf("cannot repoint volume %s to %s: %w", v.Name, c.request.To, err)
}

func (c *coordinator) send(ctx context.Context, node uuid.UUID, v catalog.Volume, step string) (api.Repointed, error) {
	if c.nodes[node] == nil {
		return api.Repointed{}, api.Errorf(api.CodeUnavailable, "the owner is offline")
	}
	r := c.request
	r.Step, r.Verify = step, r.Verify && step == stepPrepare
	return c.nodes[node].RepointStep(ctx, v.ID.String(), r)
}

func add(sum *api.Repointed, part api.Repointed) {
	sum.ObjectsCopied += part.ObjectsCopied
	sum.BacklogBytes += part.BacklogBytes
	sum.MissingBytes += part.MissingBytes
	sum.Volumes, sum.Warnings = append(sum.Volumes, part.Volumes...), append(sum.Warnings, part.Warnings...)
}

// inParallel returns the first error of do. After an error it starts no more calls, but lets the
// running ones finish, so that their outcome is known.
func inParallel[T any](items []T, limit int, do func(T) error) error {
	calls, failed := errgroup.WithContext(context.Background())
	calls.SetLimit(limit)
	for _, item := range items {
		calls.Go(func() error {
			if failed.Err() != nil {
				return nil
			}
			return do(item)
		})
	}
	return calls.Wait()
}
