package journal

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

const tmpSuffix = ".tmp"

func (j *Journal) slotPath(slot int) string {
	return filepath.Join(j.opts.Dir, fmt.Sprintf("%06d", slot))
}

// createSlot makes segment file number slot: zeros that are really written and durable before the file
// gets its name, so that a file with a segment's name has its full size and no unwritten extents.
func (j *Journal) createSlot(slot int) (*segment, error) {
	free, err := j.opts.FS.Free(j.opts.Dir)
	if err != nil {
		return nil, err
	}
	if short := j.opts.SegmentBytes + j.opts.KeepFree - free; short > 0 {
		return nil, fmt.Errorf("journal: %w: %d MiB are free in %s, a segment has %d MiB, and %d MiB are reserved for other uses: free at least %d MiB more",
			syscall.ENOSPC, free>>20, j.opts.Dir, j.opts.SegmentBytes>>20, j.opts.KeepFree>>20, (short+1<<20-1)>>20)
	}
	if err := vfs.Replace(j.opts.FS, j.slotPath(slot), tmpSuffix, 0o600, func(f vfs.File) error {
		return vfs.ZeroFill(f, 0, j.opts.SegmentBytes, j.stop)
	}); err != nil {
		return nil, err
	}
	return j.openSlot(slot)
}

// openSlot opens segment file number slot.
func (j *Journal) openSlot(slot int) (*segment, error) { return j.openFile(slot, j.slotPath(slot)) }

// openFile opens a file that has, or will get, the name of a slot.
func (j *Journal) openFile(slot int, path string) (*segment, error) {
	s := &segment{slot: slot, path: j.slotPath(slot), blocks: uint32(j.opts.SegmentBytes / BlockSize)}
	var err error
	if s.file, err = j.opts.FS.OpenFile(path, os.O_RDWR, 0); err != nil {
		return nil, err
	}
	s.out = s.file
	if j.cached {
		return s, nil
	}
	direct, err := j.opts.FS.OpenFile(path, os.O_RDWR|vfs.Direct, 0)
	if err == nil {
		s.out = direct
	} else if !noDirect(err) {
		s.file.Close()
		return nil, err
	}
	return s, nil
}

// noDirect reports whether the error says that files cannot be written around the page cache.
func noDirect(err error) bool {
	return errors.Is(err, syscall.EINVAL) || errors.Is(err, errors.ErrUnsupported)
}

// isNoRoom reports an error that says nothing about the device: there is no space on it, or the system has no more descriptors or memory.
func isNoRoom(err error) bool {
	for _, e := range []error{syscall.ENOSPC, syscall.EDQUOT, syscall.EMFILE, syscall.ENFILE, syscall.ENOMEM} {
		if errors.Is(err, e) {
			return true
		}
	}
	return false
}

// shortLog is what was logged of a journal that stays smaller: it is tried again often, and logged when it is news, or an hour later.
type shortLog struct {
	slot  int
	cause syscall.Errno
	at    time.Time
}

// news reports whether it is to be logged, and notes that it was.
func (l *shortLog) news(slot int, err error, now time.Time) bool {
	var cause syscall.Errno
	errors.As(err, &cause)
	if !l.at.IsZero() && l.slot == slot && l.cause == cause && now.Sub(l.at) < time.Hour {
		return false
	}
	*l = shortLog{slot, cause, now}
	return true
}

// Grow tries again to make the segments that the device had no room for. It returns at once.
func (j *Journal) Grow() {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.making || j.stopped || len(j.slots) >= j.target {
		return
	}
	j.making, j.full = true, false
	j.creating.Go(j.makeSegments)
}

// Extend makes one segment more than there should be: for a fence or a note that has no room, when nothing can be released before it is there. The next Open takes it away,
// if it is free. It returns ErrFull if the device has no room either.
func (j *Journal) Extend() error {
	j.mu.Lock()
	defer j.mu.Unlock()
	before, target := len(j.slots), j.target
	if !j.making && !j.stopped {
		j.target = max(j.target, before+1)
		j.making, j.full = true, false
		j.creating.Go(j.makeSegments)
	}
	for len(j.slots) == before && j.making {
		j.grown.Wait()
	}
	if len(j.slots) == before {
		j.target = target
		return fmt.Errorf("%w, and %s has no room for another segment of %d MiB: free some space", ErrFull, j.opts.Dir, j.opts.SegmentBytes>>20)
	}
	return nil
}

// makeSegments makes segments, one after the other, until there are enough, or no room, or no more
// need. No room is a smaller journal; any other failure is one of the device.
func (j *Journal) makeSegments() {
	defer j.grown.Broadcast()
	for {
		j.mu.Lock()
		slot := len(j.slots)
		if slot >= j.target || j.stopped {
			j.making = false
			j.mu.Unlock()
			return
		}
		j.mu.Unlock()

		s, err := j.createSlot(slot)
		j.mu.Lock()
		if err == nil {
			j.slots = append(j.slots, s)
			j.space.segments = len(j.slots)
			j.freeLocked(s)
			j.space.serve()
			more := len(j.slots) < j.target
			j.making = more // with the new slot: Extend takes an end without a further one for a full device
			j.mu.Unlock()
			if !more {
				return
			}
			j.grown.Broadcast()
			continue
		}
		wanted, news := j.target, isNoRoom(err) && j.short.news(slot, err, time.Now())
		j.making, j.full = false, true
		j.mu.Unlock()
		switch {
		case errors.Is(err, vfs.ErrStopped):
		case isNoRoom(err):
			if news {
				j.opts.Logger.Warn("no room for another journal segment; the journal stays smaller", "segments", slot, "wanted", wanted, "err", err)
			}
		default:
			j.fail(fmt.Errorf("create segment: %w", err))
		}
		return
	}
}
