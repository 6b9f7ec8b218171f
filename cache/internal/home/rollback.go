package home

import (
	"context"

	"github.com/isergate/isergate/cache/internal/work"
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

// DiffTo yields the ranges in which the map differs from that of one of its snapshots. What it downloads
// stays on the node until the caller calls release, also after an error. No object may be appended meanwhile.
func (h *Home) DiffTo(ctx context.Context, snapshot *volumelog.Manifest, yield func(volumelog.Change) error) (release func(), err error) {
	target := h.opt.Layers.store.Open(h.Bucket, snapshot)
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
