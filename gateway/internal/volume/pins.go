package volume

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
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

// pinChecks is what the releases of pins share.
type pinChecks struct {
	running fair.Mutex // one release at a time
	parents sync.Map   // for the UUID of each clone of this node's volumes, that of its parent
	checked sync.Map   // the UUIDs of the clones that the bucket was asked about
}

func (v *Volume) checkPins() {
	v.releasing.request(v.term, jobs.Job{Name: "pin-release", Run: v.releasePins, Retry: releasePause, MaxRetry: countEvery})
}

// checkPinOf has the pin of a volume looked at, if it is a clone of one of this node's volumes.
func (s *Set) checkPinOf(clone uuid.UUID) {
	if parent, ok := s.pins.parents.LoadAndDelete(clone); ok {
		s.pins.checked.Delete(clone)
		if v := s.Get(parent.(uuid.UUID)); v != nil {
			v.checkPins()
		}
	}
}

func (s *Set) recheckPins(context.Context) {
	s.pins.checked.Clear()
	s.pins.parents.Clear()
	for _, v := range s.All() {
		if engine := v.Engine(); engine != nil && len(engine.Pins()) > 0 {
			v.checkPins()
		}
	}
}

// releasePins drops the pins of purged clones. The catalogue only suggests which clones to look at.
// The bucket decides.
func (v *Volume) releasePins(ctx context.Context) error {
	if err := backoff.Sleep(ctx, releasePause); err != nil {
		return err
	}
	s := v.set
	s.pins.running.Lock()
	defer s.pins.running.Unlock()
	if s.opt.Catalog.State().Standby.Role.Changing() { // a handover needs the logs to stay as they are
		return jobs.Wait(errors.New("a handover or promotion is in progress"))
	}
	engine := v.Engine()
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
