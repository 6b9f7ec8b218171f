package home

import (
	"context"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// CheckRollback checks that the bucket has the map and the data of a snapshot in table t. What it
// downloads of the map stays on the node until the caller calls release, also after an error.
func (h *Home) CheckRollback(ctx context.Context, m *volumelog.Manifest, t *volumelog.SnapshotTable) (release func(), err error) {
	base, checker := h.retainBase(), h.NewMapChecker()
	defer base.Release()
	return checker.Close, volumelog.CheckRollback(ctx, checker, m, t, base)
}

// RollsBackTo reports whether the state m directly follows the map's, and has the content of one of the
// map's own snapshots. Every LSN then names the same write in both.
func (h *Home) RollsBackTo(m *volumelog.Manifest) bool {
	at, base := h.At(), m.Snapshots.Value().Base
	_, err := at.Snapshots.Find(base.Snapshot.String())
	return err == nil && !at.Loading && base.LSN == m.LSN && m.LSN == at.LSN+1
}

// DiffTo yields the ranges in which the map differs from a stored map of its history. What it downloads
// stays on the node until the caller calls release, also after an error. No object may be appended meanwhile.
func (h *Home) DiffTo(ctx context.Context, m *volumelog.Manifest, yield func(volumelog.Change) error) (release func(), err error) {
	target := h.opt.Layers.store.Open(h.Bucket, m)
	view, err := h.unsavedView(ctx)
	if err != nil {
		return target.Release, err
	}
	defer view.Close()
	return target.Release, view.base.DiffTo(ctx, view.changes(volumelog.Position{}), target, yield)
}

// unsavedView is View without the save, which a volume must not make while it opens.
func (h *Home) unsavedView(ctx context.Context) (*View, error) {
	h.apply.Lock()
	defer h.apply.Unlock()
	if h.at.Loading {
		return nil, work.ErrOpening
	}
	pages, err := h.Map.SnapshotUnsaved()
	if err != nil {
		return nil, err
	}
	return &View{h, ctx, pages, h.retainBase(), h.at.Overlay}, nil
}

// SourceIn returns the manifest that lists the entries of the state m. The state after a rollback is
// not a stored checkpoint, and has those of its snapshot.
func (h *Home) SourceIn(ctx context.Context, b objectstore.Bucket, m *volumelog.Manifest) (*volumelog.Manifest, error) {
	if m.Attempt != uuid.Nil {
		return m, nil
	}
	return h.BaseIn(ctx, b, m.Snapshots)
}

// BaseIn reads the manifest of the snapshot to which a table was last rolled back.
func (h *Home) BaseIn(ctx context.Context, b objectstore.Bucket, t *volumelog.SnapshotTable) (*volumelog.Manifest, error) {
	base := t.Value().Base
	return volumelog.ReadSnapshot(ctx, b, t.Resolve(h.env.ID, base.Position.Epoch), volumelog.Snapshot{ID: base.Snapshot, Position: base.Position}, h.Keys)
}
