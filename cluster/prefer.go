package cluster

import (
	"context"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
)

// Prefer records the node that should own a volume whenever it can. Zero leaves that to the leader.
func (m *Member) Prefer(ctx context.Context, volume, node uuid.UUID) error {
	if err := m.requireLevel5("moving a volume"); err != nil {
		return err
	}
	return m.Update(ctx, func(s *meta.State) error {
		if err := m.checkMove(s, volume, node); err != nil {
			return err
		}
		v := *s.Volume(volume)
		v.Preferred = node
		meta.Put(&s.Volumes, &v)
		return nil
	})
}

// AwaitOwner hands a volume to its preferred node as soon as that is in sync, warm or not, and
// returns when the node owns it.
func (m *Member) AwaitOwner(ctx context.Context, volume, node uuid.UUID) (err error) {
	for s := m.State(); err == nil; s, err = m.Watch(ctx, s.Index) {
		if err := m.checkMove(s, volume, node); err != nil {
			return err
		}
		switch v, c := s.Volume(volume), s.Configuration(volume); {
		case v.Preferred != node:
			return fmt.Errorf("%w: a later move of volume %s has replaced this one", meta.ErrRefused, v.Name)
		case c.Owner == node:
			return nil
		case c.Wanted != node && s.MayOwn(c, node) && s.Leaving(v, node) == 0:
			err := m.HandOver(ctx, meta.Move{Volume: volume, Version: c.Version, Owner: node})
			if err != nil && !errors.Is(err, meta.ErrConflict) {
				return err
			}
		}
	}
	return err
}

func (m *Member) checkMove(s *meta.State, volume, node uuid.UUID) error {
	v, n, l := s.Volume(volume), s.Node(node), s.Lease(node)
	verdict := m.Verdicts()[node]
	var why string
	switch {
	case v == nil || v.Deleting != nil:
		return fmt.Errorf("%w: volume %s is deleted", meta.ErrRefused, volume)
	case node == uuid.Nil:
		return nil
	case l == nil || l.Expired:
		why = "offline"
	case n.Witness:
		why = "a witness"
	case n.State != meta.Up:
		why = string(n.State)
	case n.InMaintenance():
		why = "in maintenance"
	case verdict.Cause == CauseLinks, verdict.Cause == CauseBucket:
		why = "unable to serve: " + verdict.Reason
	case m.Slow()[node] != "":
		why = "slow"
	default:
		return nil
	}
	return fmt.Errorf("%w: cannot move volume %s: node %s is %s; choose another node", meta.ErrRefused, v.Name, node, why)
}
