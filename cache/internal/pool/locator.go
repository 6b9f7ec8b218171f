package pool

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"io/fs"
	"os"
	"slices"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
)

// Until Start, reads search the locator file, and the changes that were logged after it was made (N9).
// DESIGN.md gives its format.
const (
	locatorSuffix = ".recent-locator"
	entryBytes    = 32
	trailerBytes  = 32
	// maxChunkBytes is more than a chunk can have.
	maxChunkBytes = 4 * chunkBytes
)

type logPosition struct {
	round uint64
	size  int64
}

// locator is the state of the locator file. Index.mu guards it.
type locator struct {
	size   int64       // of the file; 0 if there is none
	covers logPosition // of the file that OpenLocator has found
	tail   int64       // bytes that were logged after the file was made
	logEnd logPosition
	recent recentWrites // nil from Start on
}

// recentWrites has encoded changes that add extents, for each write.
type recentWrites map[writeID][]byte

type writeID struct {
	volume uuid.UUID
	lsn    uint64
}

func (r recentWrites) add(id uuid.UUID, lsn uint64, encoded []byte) {
	if earlier, found := r[writeID{id, lsn}]; found {
		encoded = append(earlier, encoded...)
	} else {
		encoded = slices.Clip(encoded)
	}
	r[writeID{id, lsn}] = encoded
}

// addFrame takes the changes of a frame, as far as they are valid, and keeps its memory.
func (r recentWrites) addFrame(frame []byte) {
	var id uuid.UUID
	var c change
	for len(frame) > 0 {
		if frame[0] == opVolume && len(frame) > len(id) {
			frame = frame[1+copy(id[:], frame[1:]):]
			continue
		}
		n := c.decode(frame)
		if n == 0 {
			return
		}
		if c.op != opRemove {
			r.add(id, c.LSN, frame[:n])
		}
		frame = frame[n:]
	}
}

// chunk is a part of the file with extents of one volume.
type chunk struct {
	volume uuid.UUID
	start  uint64 // of its first extent
	end    int64  // in the file, where the next chunk begins
}

func compareChunks(a, b chunk) int {
	return cmp.Or(bytes.Compare(a.volume[:], b.volume[:]), cmp.Compare(a.start, b.start))
}

// locatorSearch is an open locator. It does not change.
type locatorSearch struct {
	file   vfs.File
	size   int64
	chunks []chunk
	covers logPosition
}

var errLocator = errors.New("damaged locator")

func readLocator(f vfs.File, seed uint64) (*locatorSearch, error) {
	size, err := f.Size()
	if err != nil || size < trailerBytes {
		return nil, cmp.Or(err, errLocator)
	}
	trailer := make([]byte, trailerBytes)
	if _, err := f.ReadAt(trailer, size-trailerBytes); err != nil {
		return nil, err
	}
	count := le.Uint64(trailer)
	if count > uint64(size-trailerBytes)/entryBytes {
		return nil, errLocator
	}
	b := make([]byte, count*entryBytes+trailerBytes)
	if _, err := f.ReadAt(b, size-int64(len(b))); err != nil {
		return nil, err
	}
	s := &locatorSearch{file: f, size: size, covers: logPosition{le.Uint64(trailer[8:]), int64(le.Uint64(trailer[16:]))}}
	if le.Uint64(trailer[24:]) != xxh3.HashSeed(b[:len(b)-8], seed) || s.covers.size < 0 {
		return nil, errLocator
	}
	for ; len(b) > trailerBytes; b = b[entryBytes:] {
		s.chunks = append(s.chunks, chunk{uuid.UUID(b[:16]), le.Uint64(b[16:]), int64(le.Uint64(b[24:]))})
	}
	return s, nil
}

// chunkAt returns the changes of the chunk that may have a sector. ctx is only told of waits.
func (s *locatorSearch) chunkAt(ctx context.Context, id uuid.UUID, sector uint64) []byte {
	i, _ := slices.BinarySearchFunc(s.chunks, chunk{volume: id, start: sector + 1}, compareChunks)
	if i == 0 || s.chunks[i-1].volume != id {
		return nil
	}
	from, to := int64(0), s.chunks[i-1].end
	if i > 1 {
		from = s.chunks[i-2].end
	}
	if from < 0 || to < from || to-from > maxChunkBytes {
		return nil
	}
	changes := make([]byte, to-from)
	if err := vfs.ReadAnnounced(ctx, s.file, changes, from); err != nil {
		return nil
	}
	return changes
}

// OpenLocator lets Read find data before Start, and reports whether it could.
func (ix *Index) OpenLocator() bool {
	f, err := ix.opt.FS.OpenFile(ix.opt.Path+locatorSuffix, os.O_RDONLY, 0)
	if err != nil {
		return false
	}
	search, err := readLocator(f, ix.log.seed)
	var recent recentWrites
	if err == nil {
		recent = ix.readTail(search.covers, maxTail(search.size))
	}
	if recent == nil {
		_ = f.Close() // it was only read
		ix.remove(ix.opt.Path + locatorSuffix)
		return false
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	for w, changes := range ix.locator.recent {
		recent.add(w.volume, w.lsn, changes)
	}
	ix.locator = locator{size: search.size, covers: search.covers, recent: recent}
	ix.search.Store(search)
	return true
}

// offsetIn returns where the changes after p begin in a file of the log that has size bytes.
func (p logPosition) offsetIn(f *logFile, size int64) int64 {
	switch {
	case f.round < p.round:
		return size
	case f.round == p.round:
		return min(p.size, size)
	}
	return 0
}

// readTail returns the extents that were logged after a position, or nil if they take over limit bytes.
func (ix *Index) readTail(after logPosition, limit int64) recentWrites {
	ix.openLog()
	recent := recentWrites{}
	for _, f := range []logFile{ix.log.previous, ix.log.current} {
		if f.file == nil {
			continue
		}
		size, err := f.file.Size()
		f.size = after.offsetIn(&f, size)
		if limit -= size - f.size; err != nil || limit < 0 {
			return nil
		}
		for frame := ix.log.readFrame(&f, nil); frame != nil; frame = ix.log.readFrame(&f, nil) {
			recent.addFrame(frame[headerBytes:])
			f.size += int64(len(frame))
		}
	}
	return recent
}

// checkLocator follows the reading of the log. It deletes a locator that is ahead of the log, as after a
// power cut, because a start would not find the changes that are logged next.
func (ix *Index) checkLocator() {
	previous, current := &ix.log.previous, &ix.log.current
	ix.mu.Lock()
	l := &ix.locator
	l.logEnd = logPosition{current.round, current.size}
	l.tail = previous.size - l.covers.offsetIn(previous, previous.size) + current.size - l.covers.offsetIn(current, current.size)
	ahead := cmp.Or(cmp.Compare(l.covers.round, current.round), cmp.Compare(l.covers.size, current.size)) > 0
	if ahead {
		l.size = 0
	}
	ix.mu.Unlock()
	if ahead {
		ix.remove(ix.opt.Path + locatorSuffix)
	}
}

// readLocated is Read before Start. It tries each place to which a part was ever added, because the seals
// reject those that are outdated.
func (ix *Index) readLocated(ctx context.Context, s *locatorSearch, id uuid.UUID, parts []extent.Extent, pieces []readcache.Piece, hit func(extent.Extent)) {
	for i := range pieces {
		part, piece := &parts[i], &pieces[i]
		if piece.Found || part.Kind != extent.Data {
			continue
		}
		ix.mu.RLock()
		recent := ix.locator.recent[writeID{id, part.LSN}]
		ix.mu.RUnlock()
		at, found := ix.tryChanges(ctx, id, recent, part, piece)
		if !found {
			at, found = ix.tryChanges(ctx, id, s.chunkAt(ctx, id, part.Start), part, piece)
		}
		if piece.Found = found; found && hit != nil {
			hit(at)
		}
	}
}

// tryChanges fills a piece from the first change that adds all of its part and leads to intact data.
func (ix *Index) tryChanges(ctx context.Context, id uuid.UUID, changes []byte, part *extent.Extent, piece *readcache.Piece) (at extent.Extent, found bool) {
	var c change
	for n := c.decode(changes); n > 0; n = c.decode(changes) {
		changes = changes[n:]
		if c.op == opRemove || c.LSN != part.LSN || c.Start > part.Start || c.End() < part.End() {
			continue
		}
		w := want{at: c.Part(part.Start, part.Sectors), into: piece}
		if err := ix.readUnlisted(ctx, id, &w, c.appendSeals(nil, &w.at)); err == nil {
			return w.at, true
		}
	}
	return extent.Extent{}, false
}

// readUnlisted fills a want from a segment that the index need not know. seals is nil if they are on the disk.
func (ix *Index) readUnlisted(ctx context.Context, id uuid.UUID, w *want, seals []uint32) (err error) {
	segment := w.at.Loc.Ref
	first, end := blocksOf(&w.at)
	if seals == nil {
		encoded := make([]byte, (end-first)*sealBytes)
		if err := ix.readOnce(ctx, handleKey{id: segment, seals: true}, encoded, int64(first)*sealBytes); err != nil {
			return err
		}
		for seal := range slices.Chunk(encoded, sealBytes) {
			seals = append(seals, le.Uint32(seal))
		}
	}
	window := vfs.AlignedBytes(int(end-first) * blockBytes)
	for _, direct := range [...]bool{false, true} { // see readWants
		err = fs.ErrNotExist
		if ix.opt.Journal.Holds(segment) {
			err = ix.opt.Journal.ReadFor(ctx, segment, first, window, direct)
		}
		if err != nil { // the journal may have handed it over meanwhile
			err = ix.readOnce(ctx, handleKey{id: segment, direct: direct}, window, int64(first)*blockBytes)
		}
		if err == nil {
			err = ix.takeIfSealed(id, w, first, window, seals)
		}
		if !errors.Is(err, errSeal) {
			break
		}
	}
	return err
}

// readOnce is readFile without a lasting handle.
func (ix *Index) readOnce(ctx context.Context, key handleKey, p []byte, off int64) error {
	vfs.WillWait(ctx)
	f, err := ix.openForReading(key)
	if err != nil {
		return err
	}
	defer f.Close()
	_, err = f.ReadAt(p, off)
	return err
}
