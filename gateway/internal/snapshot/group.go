// Package snapshot coordinates snapshots across volumes and over time: groups and schedules. It
// reaches each volume through its owner's API, and stores nothing.
package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/gateway/internal/fleet"
	"github.com/isergate/isergate/objectstore/backoff"
)

const (
	// HoldLimit is the longest that a group delays writes, even if its coordinator dies.
	HoldLimit = 2 * time.Second
	// stepTimeout bounds the wait for an owner, and for other groups.
	stepTimeout = 20 * time.Second
)

// Owner is the part of api.SnapshotService that this package needs.
type Owner interface {
	Snapshots(ctx context.Context, volume string) ([]api.Snapshot, error)
	SnapshotStep(ctx context.Context, volume string, r api.SnapshotStep) (api.Snapshot, error)
	DeleteSnapshot(ctx context.Context, volume, snapshot string) error
}

// Member is a volume and its owner.
type Member struct {
	Volume string // UUID
	Owner  Owner
}

// Group is volumes whose snapshots are taken together.
type Group []Member

// each asks all owners at once, by their index in g.
func each[T any](ctx context.Context, g Group, ask func(context.Context, int) (T, error)) ([]T, error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	out, errs := make([]T, len(g)), make([]error, len(g))
	fleet.ForAll(g, len(g), func(i int, _ Member) { out[i], errs[i] = ask(ctx, i) })
	return out, cmp.Or(errs...)
}

// list returns each volume's snapshots, without the deleted ones.
func (g Group) list(ctx context.Context) ([][]api.Snapshot, error) {
	return each(ctx, g, func(ctx context.Context, i int) ([]api.Snapshot, error) {
		all, err := g[i].Owner.Snapshots(ctx, g[i].Volume)
		return slices.DeleteFunc(all, func(s api.Snapshot) bool { return s.Deleted }), err
	})
}

func (g Group) step(ctx context.Context, action string, r api.SnapshotStep) ([]api.Snapshot, error) {
	r.Action = action
	return each(ctx, g, func(ctx context.Context, i int) (api.Snapshot, error) {
		return g[i].Owner.SnapshotStep(ctx, g[i].Volume, r)
	})
}

// Take takes a snapshot of every volume. If one of them holds a write, the others hold all writes
// that were acknowledged before that one was issued. After a failure, those taken are deleted.
func (g Group) Take(ctx context.Context, name, schedule string) ([]api.Snapshot, error) {
	lists, err := g.list(ctx) // also connects to the owners before any write is held
	if err != nil {
		return nil, err
	}
	return g.take(ctx, lists, name, schedule)
}

// take is Take for a caller that has just listed the snapshots.
func (g Group) take(ctx context.Context, lists [][]api.Snapshot, name, schedule string) ([]api.Snapshot, error) {
	if found := slices.DeleteFunc(slices.Concat(lists...), func(s api.Snapshot) bool { return s.Name != name }); len(found) > 0 {
		apart := slices.ContainsFunc(found[1:], func(s api.Snapshot) bool { return s.Group == "" || s.Group != found[0].Group })
		if api.IsIdempotent(ctx) && len(found) == len(g) && !apart {
			return found, nil
		}
		return nil, api.Errorf(api.CodeConflict, "snapshot %s@%s already exists: choose another name", found[0].Volume, name).Because(api.ReasonAlreadyExists)
	}
	r := api.SnapshotStep{Name: name, Schedule: schedule}
	if len(g) == 1 {
		return g.step(ctx, api.StepTake, r)
	}
	for pause, began := backoff.New(20*time.Millisecond, time.Second), time.Now(); ; {
		taken, err := g.attempt(context.WithoutCancel(ctx), r)
		if api.ReasonOf(err) != api.ReasonInProgress || time.Since(began) > stepTimeout || pause.Wait(ctx) != nil {
			return taken, err
		}
	}
}

func (g Group) attempt(ctx context.Context, r api.SnapshotStep) ([]api.Snapshot, error) {
	r.Group = uuid.NewString()
	taken, err := g.step(ctx, api.StepHold, r)
	if err == nil {
		taken, err = g.step(ctx, api.StepTake, r)
	}
	if err == nil {
		return taken, nil
	}
	if _, failed := g.step(ctx, api.StepAbort, r); failed != nil {
		return nil, api.Errorf(api.CodeUnavailable, "the group snapshot failed: %w; some volumes may have snapshot %s: delete those and retry", err, r.Name)
	}
	return nil, fmt.Errorf("no snapshot was taken: %w", err)
}
