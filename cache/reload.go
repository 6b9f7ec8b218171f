package cache

import (
	"context"
	"errors"
	"fmt"
)

// A reload is one rebuild of the home map from the bucket, which can happen while the volume is
// served. Until it ends the map is incomplete or stale, so lookups must wait.
type reload struct {
	floor LSN           // the map held this LSN before; the dirty map has nothing up to it
	done  chan struct{} // closed, under Volume.mu, once the map is complete and back at floor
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

// beginReload marks the home map as incomplete. The caller holds apply and empties the map next.
func (v *Volume) beginReload() {
	v.mu.Lock()
	defer v.mu.Unlock()
	if !v.home.reload.Load().running() {
		v.home.reload.Store(&reload{floor: v.home.at.LSN, done: make(chan struct{})})
	}
	v.home.at = homeMeta{Loading: true, Size: v.home.at.Size}
}

// endReloadLocked releases waiting lookups if the home map has caught up.
func (v *Volume) endReloadLocked() {
	if r := v.home.reload.Load(); r.running() && !v.home.at.Loading && v.home.at.LSN >= r.floor {
		close(r.done)
	}
}

// withCompleteMap calls lookup when no reload is running, and again if one began during the call.
// Every lookup in the home map whose result reaches an initiator must go through it.
func (v *Volume) withCompleteMap(p *patience, lookup func() error) error {
	for {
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
