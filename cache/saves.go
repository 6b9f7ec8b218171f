package cache

import (
	"context"
	"errors"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/vfs"
)

// parallelSaves is how many maps are saved at a time. The store commits them with one sync.
const parallelSaves = 256

// saveEach calls save for many volumes at a time, and returns the first error.
func saveEach(volumes []*Volume, save func(*Volume) error) error {
	var group errgroup.Group
	group.SetLimit(parallelSaves)
	for _, v := range volumes {
		group.Go(func() error { return save(v) })
	}
	return group.Wait()
}

// A save writes whole pages, and random writes change all pages of a map between two segments. So the
// reclaimer rests after a large save, and the next one releases many segments.
const (
	largeSaveBytes     = 1 << 20 // of pages, as they are in memory
	saveBytesPerSecond = 4 << 20
	maxSaveRest        = 10 * time.Second
)

// errSaveLater means that a segment is released after the next save, which is not due yet.
var errSaveLater = errors.New("cache: the next save of the home maps is not due")

// saveMaps makes the home maps durable up to all that the volumes have in the segments up to gen,
// and reports whether they are. The caller holds e.reclaiming.
func (e *Engine) saveMaps(ctx context.Context, all []*Volume, gen uint64) (covered bool, err error) {
	var behind []*Volume
	for _, v := range all {
		if !v.covers(gen)(v.home.Saved()) {
			behind = append(behind, v)
		}
	}
	if len(behind) == 0 {
		return true, nil
	}
	if used, capacity := e.journal.Usage(); time.Now().Before(e.space.nextSave) && used < capacity/2 && !e.pressed() && e.journal.SpillBytes() == 0 {
		return false, errSaveLater
	}
	before, errBehind := e.home.Pages.WrittenBytes(), errors.New("behind")
	err = saveEach(behind, func(v *Volume) error {
		covered, err := v.home.SaveUnless(ctx, v.covers(gen))
		if err == nil && !covered {
			return errBehind
		}
		return err
	})
	if vfs.IsIOError(err) {
		e.mapsErr.Store(new(err))
	} else if err == nil {
		e.mapsErr.Store(nil)
	}
	if saved := e.home.Pages.WrittenBytes() - before; saved >= largeSaveBytes {
		e.space.nextSave = time.Now().Add(min(time.Duration(saved)*time.Second/saveBytesPerSecond, maxSaveRest))
	}
	if err == errBehind {
		return false, nil
	}
	return err == nil, err
}

// covers returns a test of whether a saved map holds all that the volume has in the segments up to gen.
func (v *Volume) covers(gen uint64) func(home.Meta) bool {
	lsn, _ := v.segs.upTo(gen)
	return func(m home.Meta) bool {
		return m.Epoch == v.ownership().Epoch && LSN(m.LSN) >= lsn && !m.Loading && m.Lost == v.lost.Load()
	}
}

// MapsErr returns the I/O error that has failed the last save of the home maps, or nil. Until a save
// succeeds, the journal releases no space.
func (e *Engine) MapsErr() error {
	if err := e.mapsErr.Load(); err != nil {
		return *err
	}
	return nil
}
