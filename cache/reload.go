package cache

import (
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// A reload is one rebuild of the home map from the bucket, which can happen while the volume is
// served. Until it ends the map is incomplete or stale, so lookups must wait.
type reload struct {
	floor LSN           // the map held this LSN before; the dirty map has nothing up to it
	done  chan struct{} // closed, under home.mu, once the map is complete and back at floor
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

// mapLoad fills the home map from a checkpoint in the bucket.
type mapLoad struct {
	h       *home
	loader  *homemap.Loader
	base    homeMeta // the checkpoint's position
	missing uint64   // entries that are not in the map yet
}

// beginLoad empties the map for the checkpoint m, or for the whole log if m is nil. It marks the map
// as incomplete, also on disk, where it may be all that remembers lost writes. invalidate runs once
// lookups are held back.
func (h *home) beginLoad(ctx context.Context, m *volumelog.Manifest, invalidate func()) (*mapLoad, error) {
	h.apply.Lock()
	defer h.apply.Unlock()
	if !h.reload.Load().running() {
		h.reload.Store(&reload{floor: h.at.LSN, done: make(chan struct{})})
		h.UseReserve(h.at.LSN > 0) // as for a rollback: the volume is of no use until it is loaded
	}
	invalidate()
	if err := h.clearLocked(homeMeta{Loading: true, Size: h.at.Size}); err != nil {
		return nil, err
	}
	l := &mapLoad{h: h, loader: h.Loader(), base: homeMeta{Size: h.at.Size}}
	if m != nil {
		l.missing = m.Entries
		l.base = homeMeta{Position: m.Position, LSN: LSN(m.LSN), Time: m.Time, Size: int64(m.SizeBytes), Snapshots: m.Snapshots}
	}
	return l, h.saveLocked(ctx)
}

func (l *mapLoad) add(en volumelog.Entry) error {
	x, err := homeExtent(en.Location, volumelog.Extent{Kind: en.Kind, LSN: en.LSN, Offset: en.Offset, Length: en.Length, BlockLength: en.BlockLength})
	if err != nil {
		return err
	}
	l.h.objectBytes.Add(int64(payloadOf(&x)))
	if err = l.loader.Add(x); err == nil && l.missing == 1 {
		err = l.loader.Finish()
	}
	if err != nil {
		return err
	}
	l.missing--
	return nil
}

// finish marks the map as complete if it has the checkpoint's last entry. l may be nil.
func (l *mapLoad) finish() {
	if l == nil || l.missing != 0 {
		return
	}
	l.h.apply.Lock()
	defer l.h.apply.Unlock()
	if l.h.at.Loading {
		l.h.setLocked(l.base)
	}
}

// withCompleteMap calls lookup when no reload is running, and again if one began during the call.
// Every lookup in the home map whose result reaches an initiator must go through it.
func (v *Volume) withCompleteMap(p *patience, lookup func() error) error {
	for {
		if err := v.awaitRollback(p); err != nil {
			return err
		}
		r := v.home.reload.Load()
		if r.running() {
			select {
			case <-r.done:
			case <-v.ctx.Done():
				return ErrClosed
			case <-p.context().Done():
				err := p.context().Err()
				if errors.Is(err, context.DeadlineExceeded) && p.ctx.Err() == nil {
					err = fmt.Errorf("the volume's map is being reloaded from the bucket: %w", ErrBusy)
				}
				return err
			}
		}
		if err := lookup(); v.home.reload.Load() == r {
			return err
		}
	}
}
