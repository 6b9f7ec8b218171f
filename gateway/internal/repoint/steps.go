package repoint

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/gateway/units"
)

// parallelVolumes matches the default of bucket.requests, because a step mostly sends one at a time.
const parallelVolumes = 32

// coordinator sends the steps of one command to the nodes, and collects their results.
type coordinator struct {
	*Service
	request api.RepointStep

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
	if err := fleet.EachVolume(oldestFirst, parallelVolumes, func(v catalog.Volume) error {
		var done api.Repointed
		err := c.Fleet.AtOwner(ctx, v.ID, fleet.Repeatable, c.call(v, stepOrigin, &done))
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
	return c.each("verifying", waves, limit, func(v catalog.Volume) error {
		err := c.run(ctx, v, stepPrepare)
		if api.ReasonOf(err) == reasonGap || !c.remains(v) {
			return nil
		} else if err != nil {
			return err
		}
		return c.run(ctx, v, stepProbe)
	})
}

func (c *coordinator) switchAll(ctx context.Context, waves [][]catalog.Volume) error {
	if c.request.AllowLoss { // a parent would cancel a clone that the mirror still lacks
		slices.Reverse(waves)
	}
	return c.each("switching", waves, parallelVolumes, func(v catalog.Volume) error { return c.run(ctx, v, stepSwitch) })
}

// each calls do for the volumes, wave by wave, and returns the command's error.
func (c *coordinator) each(phase string, waves [][]catalog.Volume, limit int, do func(catalog.Volume) error) (err error) {
	var done atomic.Int64
	finish := c.Fleet.Operations.Start(api.Operation{Kind: "repoint", Phase: phase, Unit: "volumes", Total: int64(len(slices.Concat(waves...)))}, done.Load)
	for _, wave := range waves {
		if err = fleet.EachVolume(wave, limit, func(v catalog.Volume) error {
			defer done.Add(1)
			return do(v)
		}); err != nil {
			break
		}
	}
	finish(err)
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

// call returns a step that skips a volume that was deleted meanwhile.
func (c *coordinator) call(v catalog.Volume, step string, done *api.Repointed) fleet.Call {
	r := c.request
	r.Step, r.Verify = step, r.Verify && step == stepPrepare
	return func(ctx context.Context, n fleet.Node) (err error) {
		if c.remains(v) {
			*done, err = n.RepointStep(ctx, v.ID.String(), r)
		}
		if state := c.Catalog.State(); step == stepSwitch && !errors.Is(err, catalog.ErrUncertain) && len(done.Volumes) == 0 && movable(state.VolumeByID(v.ID), r.To) { // its reply was lost
			if done.Volumes, err = []string{v.Name}, nil; r.AllowLoss {
				done.Warnings = []string{fmt.Sprintf(`volume %s changed owner during the switch, so its loss is unknown: run "isergate volume verify %[1]s"`, v.Name)}
			}
		} else if api.ReasonOf(err) == reasonMoving && !c.remains(v) {
			return nil
		}
		return err
	}
}

// run sends a step and records its result.
func (c *coordinator) run(ctx context.Context, v catalog.Volume, step string) (err error) {
	var done api.Repointed
	if step == stepProbe {
		err = c.Fleet.AtOthers(ctx, v.ID, c.call(v, step, &done))
	} else {
		err = c.Fleet.AtOwner(ctx, v.ID, fleet.Repeatable, c.call(v, step, &done))
	}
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
	case fleet.Older(err):
		err = api.Errorf(api.CodeConflict, "a node's version cannot repoint: upgrade every node first")
	}
	if owner, _ := c.Fleet.Owner(v.ID); step != stepProbe && owner != c.Fleet.Self {
		err = fmt.Errorf("node %s: %w", owner, err)
	}
	return fmt.Errorf("cannot repoint volume %s to %s: %w", v.Name, c.request.To, err)
}

func add(sum *api.Repointed, part api.Repointed) {
	sum.ObjectsCopied += part.ObjectsCopied
	sum.BacklogBytes += part.BacklogBytes
	sum.MissingBytes += part.MissingBytes
	sum.Volumes, sum.Warnings = append(sum.Volumes, part.Volumes...), append(sum.Warnings, part.Warnings...)
}
