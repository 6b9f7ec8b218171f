package volumelog

import (
	"context"
	"errors"

	"github.com/google/uuid"
	"golang.org/x/sync/errgroup"
)

const (
	mirrorVolumes = 8         // at a time
	mirrorBytes   = 128 << 20 // of their objects in flight, unless one volume needs more
)

// inParallel calls f for each of n volumes, and stops at the first error.
func inParallel(ctx context.Context, n int, f func(ctx context.Context, i int) error) error {
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(mirrorVolumes)
	for i := range n {
		calls.Go(func() error {
			if err := ctx.Err(); err != nil {
				return err
			}
			return f(ctx, i)
		})
	}
	return calls.Wait()
}

// copyAll carries out the plans of a pass. Updates of copies that have clones go last and one at a time,
// because they may replace and carry out the plans of their clones.
func (m *Copier) copyAll(ctx context.Context, ids []uuid.UUID, plans map[uuid.UUID]*copyPlan) error {
	err := inParallel(ctx, len(ids), func(ctx context.Context, i int) error {
		p := plans[ids[i]]
		if !p.first && len(ids) > 1 && len(p.objects)+len(p.manifests)+len(p.tempFences)+len(p.announced()) > 0 {
			if pins, err := readPins(ctx, m.To, p.ID); len(pins) > 0 || unreadable(err) || errors.Is(err, ErrNoVolume) {
				return nil
			} else if err != nil {
				return err
			}
		}
		return m.copyVolume(ctx, p, map[uuid.UUID]*copyPlan{p.ID: p})
	})
	for i := 0; i < len(ids) && err == nil; i++ {
		err = m.copyVolume(ctx, plans[ids[i]], plans)
	}
	return err
}
