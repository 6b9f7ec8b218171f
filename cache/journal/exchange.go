package journal

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/isergate/isergate/cache/vfs"
)

// PoolPrefix begins the names of a Pool's files in the journal's directory. The journal ignores them.
const PoolPrefix = "cached-"

// incomingSuffix marks a spare file that is about to become a slot.
const incomingSuffix = ".new"

// Pool takes over the files of released segments, instead of having them overwritten.
type Pool interface {
	// Exchange is called before the slot of a released segment is reused, and delays all commits. To keep
	// the segment, it calls swap once with two paths in the journal's directory. The spare file must
	// have the size of a segment and begin with two blocks of zeros, durably. swap consumes it, and reports
	// whether the segment's file has become kept. Blocks serves the segment until Exchange returns.
	Exchange(generation uint64, swap func(spare, kept string) bool)
	// Buffered is never called. It remains for compatibility.
	Buffered() bool
}

// SetPool offers all released segments to p from now on.
func (j *Journal) SetPool(p Pool) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.pool = p
}

// offer gives a slot's released segment to the pool if that wants it, and returns the slot for its next
// use. The caller has made a tail durable that is beyond the segment. An error is final.
func (j *Journal) offer(pool Pool, old *segment) (s *segment, err error) {
	if s = old; pool != nil && old.former != 0 {
		pool.Exchange(old.former, func(spare, kept string) bool {
			_, _ = j.timed(func() error {
				s = j.swap(old, spare, kept)
				return nil
			})
			if s != old {
				err = j.nameSlot(s.path)
			}
			return s != old
		})
	}
	j.mu.Lock()
	j.slots[s.slot], j.leaving = s, nil
	j.mu.Unlock()
	if s != old {
		s.sums, s.batches = old.sums, old.batches
		_ = old.close() // everything in it was synced
	}
	return s, err
}

// swap gives a slot's file to the pool, and returns the spare, which nameSlot must then name. If that
// fails it returns old. After a crash, the slot has one of the files, or finishSwaps gives it the new one.
func (j *Journal) swap(old *segment, spare, kept string) (s *segment) {
	fsys, incoming := j.opts.FS, old.path+incomingSuffix
	err := fsys.Rename(spare, incoming)
	if err == nil {
		s, err = j.openSpare(old.slot, incoming)
	}
	if err == nil {
		if err = fsys.Rename(old.path, kept); err != nil {
			s.close()
		}
	}
	if err != nil {
		j.opts.Logger.Warn("cannot hand a journal segment to the read cache; its data is fetched from the bucket", "path", old.path, "err", err)
		_, _ = fsys.Remove(spare), fsys.Remove(incoming) // the next start deals with a leftover
		return old
	}
	return s
}

// nameSlot gives the incoming file its slot's name, durably. It waits while the disk is full.
func (j *Journal) nameSlot(path string) error {
	fsys, incoming, named := j.opts.FS, path+incomingSuffix, false
	rename := func() error {
		if named { // the sync has failed, so the next one needs a change of its own
			if err := fsys.Rename(path, incoming); err != nil {
				return err
			}
		}
		err := fsys.Rename(incoming, path)
		if named = err == nil; !named {
			return err
		}
		return fsys.SyncDir(j.opts.Dir)
	}
	step := func() error {
		_, err := j.timed(rename)
		return err
	}
	return j.awaitRoom(step(), step)
}

// openSpare refuses a file that another program has truncated, because Open would refuse the journal.
func (j *Journal) openSpare(slot int, path string) (*segment, error) {
	info, err := j.opts.FS.Stat(path)
	if err != nil {
		return nil, err
	}
	if info.Size != j.opts.SegmentBytes {
		return nil, fmt.Errorf("the spare file has %d bytes instead of %d", info.Size, j.opts.SegmentBytes)
	}
	return j.openFile(slot, path)
}

// listOwn lists the directory without the pool's files, which may be tens of thousands.
func (j *Journal) listOwn() ([]vfs.Info, error) {
	return vfs.ReadDirFunc(j.opts.FS, j.opts.Dir, func(name string) bool { return !strings.HasPrefix(name, PoolPrefix) })
}

// finishSwaps lists the directory, after completing or undoing a swap that a crash has interrupted.
func (j *Journal) finishSwaps() ([]vfs.Info, error) {
	fsys, dir := j.opts.FS, j.opts.Dir
	infos, err := j.listOwn()
	for _, info := range infos {
		slot, incoming := strings.CutSuffix(info.Name, incomingSuffix)
		if !incoming || !isSlotName(slot) {
			continue
		}
		if slices.ContainsFunc(infos, func(other vfs.Info) bool { return other.Name == slot }) {
			err = fsys.Remove(filepath.Join(dir, info.Name))
		} else {
			err = fsys.Rename(filepath.Join(dir, info.Name), filepath.Join(dir, slot))
		}
		if err != nil {
			return nil, err
		}
		return j.finishSwaps()
	}
	return infos, err
}
