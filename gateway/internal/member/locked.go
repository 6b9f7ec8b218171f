package member

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/objectstore/backoff"
)

const lockedPoll = 2 * time.Second

// yieldLocked hands over the volumes whose master key this node lacks, until ctx ends.
func (m *Member) yieldLocked(ctx context.Context) {
	for backoff.Sleep(ctx, lockedPoll) == nil {
		for _, v := range m.volumes.Locked() {
			if engine := v.Engine(); engine != nil {
				m.yield(ctx, v, engine.Encoding().MasterKey)
			}
		}
	}
}

func (m *Member) yield(ctx context.Context, v *volume.Volume, key string) {
	s := m.Raft.State()
	c := s.Configuration(v.ID)
	if c == nil || c.Owner != m.Raft.ID() || c.Wanted != uuid.Nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, lockedPoll)
	defer cancel()
	for _, r := range c.InSync {
		if r.Node != c.Owner && s.MayOwn(c, r.Node) && !s.IsWitness(r.Node) && m.canUnlock(ctx, r.Node, v.Name(), key) {
			_ = m.Raft.HandOver(ctx, meta.Move{Volume: v.ID, Version: c.Version, Owner: r.Node}) // the next poll retries
			return
		}
	}
}

// canUnlock asks another node. key is empty if the volume has no wrapped data key yet.
func (m *Member) canUnlock(ctx context.Context, node uuid.UUID, name, key string) bool {
	peer := m.fleet.AtNode(node)
	keys, err := peer.NodeKeys(ctx)
	if err != nil || len(keys) == 0 || key != "" && !slices.Contains(keys, key) {
		return false
	}
	status, err := peer.Status(ctx)
	return err == nil && !slices.Contains(status.KeyMissing, name)
}
