package volume

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// releasePause gathers the purges of a burst into one edit of their parent.
	releasePause = 5 * time.Second
	// recheckPins is how often the bucket is asked again about a clone that is not listed and still
	// needed: it has clones itself, or was deleted without a purge.
	recheckPins = 24 * time.Hour

	releaseBatch   = 64
	releaseTimeout = time.Minute // of one batch
)

// pinChecks schedules releasePins.
type pinChecks struct {
	due     signal
	volumes marks    // whose pins are to be looked at
	parents sync.Map // for the UUID of each clone of this node's volumes, that of its parent
	checked sync.Map // the UUIDs of the clones that the bucket was asked about
}

func (p *pinChecks) check(parent uuid.UUID) {
	p.volumes.add(parent)
	p.due.raise()
}

// unlisted has the pin of a volume looked at, if it is a clone of one of this node's volumes.
func (p *pinChecks) unlisted(id uuid.UUID) {
	if parent, ok := p.parents.LoadAndDelete(id); ok {
		p.checked.Delete(id)
		p.check(parent.(uuid.UUID))
	}
}

// releasePins drops the pins of purged clones from this node's volumes, until ctx ends. The catalogue
// only suggests which clones to look at. The bucket decides.
func (s *Set) releasePins(ctx context.Context) {
	again := time.NewTicker(recheckPins)
	defer again.Stop()
	for pause := backoff.New(releasePause, countEvery); ; {
		select {
		case <-ctx.Done():
		case <-s.pins.due:
		case <-again.C:
			s.pins.checked.Clear()
			s.pins.parents.Clear()
			for _, v := range s.All() {
				s.pins.volumes.add(v.ID)
			}
		}
		if pause.Wait(ctx) != nil {
			return
		}
		if s.opt.Catalog.State().Standby.Role.Changing() { // a handover needs the logs to stay as they are
			s.pins.due.raise()
			continue
		}
		s.pins.due.clear()
		failed := false
		for _, v := range s.pins.volumes.take(s) {
			if err := v.releaseUnlisted(ctx); err != nil && ctx.Err() == nil {
				s.opt.Logger.Warn("cannot release the snapshots of purged clones; retrying", "volume", v.Name(), "err", err)
				s.pins.check(v.ID)
				failed = true
			}
		}
		if !failed {
			pause.Reset()
		}
	}
}

func (v *Volume) releaseUnlisted(ctx context.Context) error {
	s, engine := v.set, v.Engine()
	if engine == nil || engine.Serving() != nil || v.Entry().Deleting != nil {
		return nil
	}
	var unlisted []uuid.UUID
	pins := engine.Pins()
	for _, p := range pins {
		if s.pins.parents.LoadOrStore(p.Clone, v.ID); s.Get(p.Clone) == nil {
			if _, checked := s.pins.checked.LoadOrStore(p.Clone, nil); !checked {
				unlisted = append(unlisted, p.Clone)
			}
		}
	}
	for batch := range slices.Chunk(unlisted, releaseBatch) {
		ctx, cancel := context.WithTimeout(ctx, releaseTimeout)
		err := engine.ReleaseClonesAmong(ctx, batch...)
		if cancel(); err != nil {
			for _, clone := range unlisted {
				s.pins.checked.Delete(clone)
			}
			return err
		}
	}
	for _, p := range volumelog.DroppedPins(pins, engine.Pins()) {
		s.pins.parents.Delete(p.Clone)
		s.pins.checked.Delete(p.Clone)
	}
	return nil
}
