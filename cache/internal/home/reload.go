package home

import (
	"context"
	"fmt"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A reload is one rebuild of the home map from the bucket, which can happen while the volume is
// served. Until it ends the map is incomplete or stale, so lookups must wait.
type reload struct {
	floor uint64        // the map held this LSN before; the dirty map has nothing up to it
	done  chan struct{} // closed, under Home.mu, once the map is complete and back at floor
}

func (r *reload) running() bool {
	if r == nil {
		return false
	}
	select {
	case <-r.done:
		return false
	default:
		return true
	}
}

// Load fills the home map from a checkpoint in the bucket.
type Load struct {
	h       *Home
	loader  *homemap.Loader
	base    Meta   // the checkpoint's position
	missing uint64 // entries that are not in the map yet
}

// BeginLoad empties the map for the checkpoint m, or for the whole log if m is nil. It marks the map
// as incomplete, also on disk, where it may be all that remembers lost writes. invalidate runs once
// lookups are held back.
func (h *Home) BeginLoad(ctx context.Context, m *volumelog.Manifest, invalidate func()) (*Load, error) {
	h.apply.Lock()
	defer h.apply.Unlock()
	if !h.reload.Load().running() {
		h.reload.Store(&reload{floor: h.at.LSN, done: make(chan struct{})})
		h.Map.UseReserve(h.at.LSN > 0) // as for a rollback: the volume is of no use until it is loaded
	}
	invalidate()
	h.loading = m
	if err := h.clearLocked(Meta{Loading: true, Size: h.at.Size}); err != nil {
		return nil, err
	}
	l := &Load{h: h, loader: h.Map.Loader(), base: Meta{Size: h.at.Size}}
	if m != nil {
		l.missing = m.Entries
		h.discarded, h.applied = m.Position, Applied{m.Writer.Nonce, m.Position}
		l.base = Meta{Position: m.Position, LSN: m.LSN, Time: m.Time, Size: int64(m.SizeBytes), Snapshots: m.Snapshots}
	}
	return l, h.saveLocked(ctx)
}

// Add takes the next entry of the checkpoint.
func (l *Load) Add(en volumelog.Entry) error {
	x, err := extentOf(en)
	if err != nil {
		return err
	}
	l.h.ObjectBytes.Add(int64(PayloadOf(&x)))
	if err = l.loader.Add(x); err == nil && l.missing == 1 {
		err = l.loader.Finish()
	}
	if err != nil {
		return err
	}
	l.missing--
	return nil
}

// Finish marks the map as complete if it has the checkpoint's last entry. l may be nil.
func (l *Load) Finish() {
	if l == nil || l.missing != 0 {
		return
	}
	l.h.apply.Lock()
	defer l.h.apply.Unlock()
	if l.h.at.Loading {
		l.h.setLocked(l.base)
	}
}

// Share is a whole load that makes the layers of source the base of the map. It makes no request.
func (h *Home) Share(ctx context.Context, m, source *volumelog.Manifest, invalidate func()) error {
	base := h.opt.Layers.store.Open(h.Bucket, source) // first, to keep what it has in common with the old one
	defer base.Release()
	l, err := h.BeginLoad(ctx, m, invalidate)
	if err != nil {
		return err
	}
	defer h.tend()
	h.apply.Lock()
	defer h.apply.Unlock()
	h.ObjectBytes.Store(int64(source.LiveBytes))
	l.base.Overlay = Overlay{Since: m.Position, Applied: []Applied{h.applied}}
	return h.setBaseLocked(l.base, base)
}

// LoadSnapshot fills the map with that of a snapshot, for a reader that follows no log.
func (h *Home) LoadSnapshot(ctx context.Context, m *volumelog.Manifest, invalidate func()) error {
	if h.Shares(m) {
		return h.Share(ctx, m, m, invalidate)
	}
	l, err := h.BeginLoad(ctx, m, invalidate)
	if err == nil {
		err = volumelog.ReadCheckpoint(ctx, h.Bucket, m, l.Add)
	}
	if err == nil {
		l.Finish()
	}
	return err
}

// Loading returns the state that an unfinished load is to reach. It returns nil if no load is running,
// or if that state is older than the map was.
func (h *Home) Loading() *volumelog.Manifest {
	h.apply.Lock()
	defer h.apply.Unlock()
	if m := h.loading; h.at.Loading && m != nil && m.LSN >= h.reload.Load().floor {
		return m
	}
	return nil
}

// CompleteFrom fetches the parts of the base that the node lacks from a copy of the bucket. It returns
// ErrOpening during a reload.
func (h *Home) CompleteFrom(ctx context.Context, copied objectstore.Bucket) error {
	if h.At().Loading || h.reload.Load().running() {
		return work.ErrOpening
	}
	base := h.retainBase()
	defer base.Release()
	if base.Local() {
		return nil
	}
	same := h.opt.Layers.store.Open(copied, base.Manifest()) // it shares the files of base
	defer same.Release()
	return same.Fill(ctx)
}

// InBucket returns what the map shows to be in the bucket. During a reload, that is only the LSN that
// the map had before: the object at its former position may have been collected.
func (h *Home) InBucket() volumelog.Uploaded {
	h.mu.Lock()
	defer h.mu.Unlock()
	if r := h.reload.Load(); r.running() {
		return volumelog.Uploaded{LSN: r.floor}
	}
	return volumelog.Uploaded{Position: h.at.Position, LSN: h.at.LSN, Time: h.at.Time}
}

// PauseUploads is Uploads.Pause, but lets the reload of a served volume finish first, because reads
// wait for it. It waits no longer than a command: the caller may be replacing a failed bucket.
func (h *Home) PauseUploads() bool {
	ctx, cancel := context.WithTimeout(h.env.Ctx, h.env.CommandWait)
	defer cancel()
	for {
		r := h.reload.Load()
		if r.running() && h.env.Serving() == nil {
			select {
			case <-r.done:
			case <-ctx.Done():
			}
		}
		if paused := h.Uploads.Pause(); !paused || h.reload.Load() == r || ctx.Err() != nil {
			return paused
		}
		h.Uploads.Resume() // another reload began meanwhile
	}
}

// TryLookup waits until no reload is running, and calls lookup. It reports false if one began during
// the call, whose result the caller must then discard.
func (h *Home) TryLookup(t *work.Timeout, lookup func() error) (done bool, err error) {
	r := h.reload.Load()
	if r.running() {
		select {
		case <-r.done:
		case <-h.env.Ctx.Done():
			return true, work.ErrClosed
		case <-t.Context().Done():
			if err = t.Context().Err(); t.Expired(err) {
				err = fmt.Errorf("the volume's map is being reloaded from the bucket: %w", work.ErrBusy)
			}
			return true, err
		}
	}
	err = lookup()
	return h.reload.Load() == r, err
}
