package member

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/gateway/catalog"
	"github.com/isergate/isergate/gateway/internal/volume"
	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/objectstore/backoff"
)

var _ volume.Ownership = (*Member)(nil)

// Catalog returns the catalogue of the cluster.
func (m *Member) Catalog() catalog.Store { return store{m.catalog, m} }

// store adds advice to the errors of the cluster's catalogue.
type store struct {
	catalog.Store
	m *Member
}

func (s store) Update(change func(*catalog.State) error) (catalog.State, error) {
	if s.m.Expelled() {
		return s.State(), ErrExpelled
	}
	state, err := s.Store.Update(change)
	return state, Explain(err)
}

var _ catalog.Refresher = store{}

func (s store) Refresh() error {
	if s.m.Expelled() {
		return ErrExpelled
	}
	return Explain(catalog.Refresh(s.Store))
}

// View implements volume.Ownership. The catalogue is read last, so its reservations are at least
// as new as the epochs that Apply releases.
func (m *Member) View() volume.View {
	current := m.current.Load()
	s := m.Raft.State()
	state := m.catalog.State()
	view := volume.View{Catalog: state, Current: current, Apply: func(v *volume.Volume) { replicaOf(v).apply(s, &state) }}
	if current {
		for was, is := range meta.Changes(m.viewed.Configurations, s.Configurations) {
			view.Moved = append(view.Moved, cmp.Or(is, was).Volume)
		}
		for was, is := range meta.Changes(m.viewed.Volumes, s.Volumes) { // the placement is not in the catalogue
			view.Moved = append(view.Moved, cmp.Or(is, was).ID)
		}
		m.viewed = *s
	}
	return view
}

// Bind implements volume.Ownership.
func (m *Member) Bind(v *volume.Volume) volume.Copy { return &replica{m: m, v: v} }

// Replicated implements volume.Ownership.
func (*Member) Replicated() bool { return true }

// Create implements volume.Ownership.
func (m *Member) Create(_ uuid.UUID, add func(*catalog.State) error) error {
	_, err := m.Catalog().Update(add)
	return err
}

// CheckOwnable implements volume.Ownership.
func (m *Member) CheckOwnable(id uuid.UUID) error { return Explain(m.agreed.CheckOwnable(id)) }

// Import implements volume.Ownership.
func (m *Member) Import(entry catalog.Volume, epoch uint64, snapshots ...catalog.SnapshotInfo) error {
	return Explain(m.agreed.Import(catalog.State{Volumes: []catalog.Volume{entry}, SnapshotInfos: snapshots}, map[uuid.UUID]uint64{entry.ID: epoch}))
}

// Remove implements volume.Ownership. A node that misses the removal drops its copy in dropStale.
func (m *Member) Remove(_ uuid.UUID, remove func(*catalog.State) error) error {
	_, err := m.Catalog().Update(remove)
	return err
}

// follow applies committed cluster state until ctx ends.
func (m *Member) follow(ctx context.Context, server *iscsi.Server, prepare func(context.Context)) {
	if err := m.importStandalone(ctx); err != nil {
		if ctx.Err() == nil {
			m.log.Error("cannot move this node's standalone volumes to the cluster", "err", err)
		}
		return
	}
	m.Raft.Measure(m.reportLoad)
	was, lease := new(meta.State), m.Raft.Lease()
	for index := uint64(0); ; {
		s, err := m.Raft.Watch(ctx, index)
		if err != nil {
			return
		}
		index = s.Index
		if m.Raft.Lease().From.IsZero() {
			continue // the log may still be replaying old entries
		}
		if !m.current.Load() {
			prepare(ctx)
			m.current.Store(true)
		}
		s = m.Raft.State()
		if differs(s, was) || !m.ready.Load() {
			// A retry of dropStale must not forget a volume that is being opened.
			_ = m.dropping.Do(ctx, ctx.Err, func(ctx context.Context) error {
				m.volumes.Reconcile()
				server.SetOthers(otherPortals(s, m.Raft.ID()))
				return m.dropping.Record(m.dropStale(ctx))
			})
			if ctx.Err() != nil {
				return
			}
		}
		lapsed := !lease.Holds(time.Now())
		if lease = m.Raft.Lease(); lapsed || !meta.SameLeases(s, was) { // a failed copy may have been waiting for either
			for _, v := range m.volumes.All() {
				if replicaOf(v).replaceable(s) {
					v.Recheck()
				}
			}
		}
		m.ready.Store(true)
		m.applied.advance(s.Index)
		was = s
	}
}

// differs ignores lease renewals, which are most entries of the log.
func differs(a, b *meta.State) bool {
	return a.Level != b.Level || !meta.Same(a.Volumes, b.Volumes) || !meta.Same(a.Configurations, b.Configurations) ||
		!meta.Same(a.Targets, b.Targets) || !meta.Same(a.Reservations, b.Reservations) ||
		!meta.Same(a.Nodes, b.Nodes) || !meta.Same(a.Settings, b.Settings) || !meta.Same(a.LUNHistories, b.LUNHistories)
}

// importStandalone moves what the node served before "cluster init" to the cluster's catalogue.
func (m *Member) importStandalone(ctx context.Context) error {
	own := m.opt.Standalone.State()
	hasSettings := own.Settings.Revision > 0 && !own.Settings.Copy
	if len(own.Volumes)+len(own.Targets)+len(own.Tokens)+len(own.LUNHistories) == 0 && own.Standby == (catalog.Standby{}) && !hasSettings {
		for len(own.Mirrors) > 0 && catalog.Refresh(m.agreed) != nil {
			if err := backoff.Sleep(ctx, 100*time.Millisecond); err != nil {
				return err
			}
		}
		// Only the founder's mirrors count. It has the first portal group.
		if self := m.Raft.State().Node(own.Node); len(own.Mirrors) == 0 || self == nil || self.Group != 1 {
			return nil
		}
	}
	epochs := map[uuid.UUID]uint64{}
	for _, v := range own.Volumes {
		epoch, err := m.opt.Engine.Epoch(v.ID)
		if err != nil {
			return err
		}
		epochs[v.ID] = epoch
	}
	for {
		err := m.agreed.Import(own, epochs)
		if err == nil {
			break
		}
		m.log.Warn("the cluster does not serve this node's volumes yet", "err", err)
		if backoff.Sleep(ctx, time.Second) != nil {
			return ctx.Err()
		}
	}
	_, err := m.opt.Standalone.Update(func(s *catalog.State) error {
		s.Volumes, s.Targets, s.Buckets, s.Reservations, s.Mirrors = nil, nil, nil, nil, nil
		s.Labels, s.Tokens, s.Schedules, s.LUNHistories = nil, nil, nil, nil
		s.SnapshotInfos, s.QuotaClaims, s.Standby = nil, nil, catalog.Standby{}
		s.Settings.Copy = s.Settings.Revision > 0
		return nil
	})
	return err
}

// dropStale discards journal data of volumes that were moved or deleted while the node was down.
func (m *Member) dropStale(ctx context.Context) (err error) {
	for _, id := range m.opt.Engine.Orphans() {
		if holds(m.Raft.State(), id, m.Raft.ID()) {
			continue // it is about to be opened
		}
		if failed := m.opt.Engine.Forget(ctx, id, nil, false); failed != nil {
			err = fmt.Errorf("volume %s: %w", id, failed)
		}
	}
	return err
}
