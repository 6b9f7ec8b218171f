package pool

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/vfs"
)

// DESIGN.md gives the format of the log.
const (
	formatName  = "isergate recent 1"
	headerBytes = 20

	opVolume, opAdd, opRemove, opAddShifted, opAddPaged = 1, 2, 3, 4, 5

	// loggedExtentBytes is about the size of a change, without its seals.
	loggedExtentBytes = 24

	// maxPending bounds the changes that wait for a stalled disk. Further ones are not saved.
	maxPending   = 8 << 20
	stallTimeout = 5 * time.Second
	syncAfter    = 10 * time.Second
)

var (
	le       = binary.LittleEndian
	suffixes = [2]string{".recent0", ".recent1"}
)

// changeLog saves the changes of an Index. After Start, only writeLoop uses its files.
type changeLog struct {
	current, previous logFile
	seed              uint64
	changeAt          int64 // a size of current, up to which drainPrevious does nothing
	relogged          bool  // by its last call

	wake       chan struct{}      // buffered
	settle     chan chan struct{} // each is closed after the next write
	stop, done chan struct{}
}

type logFile struct {
	path     string
	file     vfs.File // nil until it exists
	size     int64
	round    uint64 // the current file has the higher one
	unsynced bool
}

// Delete removes the saved index that belongs to the read cache at path.
func Delete(fsys vfs.FS, path string) {
	for _, suffix := range append(suffixes[:], locatorSuffix) {
		_ = fsys.Remove(path + suffix) // an index that stays is still correct
	}
}

func newLog(opt *Options) changeLog {
	return changeLog{
		current: logFile{path: opt.Path + suffixes[0]}, previous: logFile{path: opt.Path + suffixes[1]},
		seed: xxh3.HashString(formatName + opt.Incarnation.String()),
		wake: make(chan struct{}, 1), settle: make(chan chan struct{}), stop: make(chan struct{}), done: make(chan struct{}),
	}
}

// openLog opens the files that exist, unless it has done so before.
func (ix *Index) openLog() {
	l := &ix.log
	if l.previous.file != nil || l.current.file != nil {
		return
	}
	ix.warnUnsaved(errors.Join(l.open(ix.opt.FS, &l.previous), l.open(ix.opt.FS, &l.current)))
	if l.previous.round > l.current.round {
		l.previous, l.current = l.current, l.previous
	}
}

// readLog passes the changes of each intact frame to take, which reports whether they were valid.
// It cuts off the rest of the files.
func (ix *Index) readLog(take func(changes []byte, previous bool) bool) {
	l := &ix.log
	ix.openLog()
	var frame []byte
	for _, f := range []*logFile{&l.previous, &l.current} {
		if f.file == nil {
			continue
		}
		for {
			frame = l.readFrame(f, frame)
			if frame == nil || le.Uint64(frame[8:]) != f.round || !take(frame[headerBytes:], f == &l.previous) {
				break
			}
			f.size += int64(len(frame))
		}
		ix.warnUnsaved(f.file.Truncate(f.size))
	}
}

func (l *changeLog) open(fsys vfs.FS, f *logFile) error {
	file, err := fsys.OpenFile(f.path, os.O_RDWR, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	f.file, f.unsynced = file, true // the last process may have been killed
	if frame := l.readFrame(f, nil); frame != nil {
		f.round = le.Uint64(frame[8:])
	}
	return nil
}

// readFrame returns the frame at f.size, or nil unless it is intact. It reuses buf.
func (l *changeLog) readFrame(f *logFile, buf []byte) []byte {
	var header [headerBytes]byte
	if n, _ := f.file.ReadAt(header[:], f.size); n < headerBytes || le.Uint32(header[16:]) > 2*maxPending {
		return nil
	}
	size := headerBytes + int(le.Uint32(header[16:]))
	frame := slices.Grow(buf[:0], size)[:size]
	if n, _ := f.file.ReadAt(frame, f.size); n < len(frame) || le.Uint64(frame) != xxh3.HashSeed(frame[8:], l.seed) {
		return nil
	}
	return frame
}

// logAddLocked records that x was added. It has no seals if they are on the disk.
func (ix *Index) logAddLocked(id uuid.UUID, x extent.Extent, seals []uint32) {
	ix.logLocked(id, opToAdd(&x, seals), x, seals)
}

func opToAdd(x *extent.Extent, seals []uint32) uint64 {
	switch {
	case seals == nil:
		return opAddPaged
	case x.Loc.Epoch != 0:
		return opAddShifted
	}
	return opAdd
}

func (ix *Index) logLocked(id uuid.UUID, op uint64, x extent.Extent, seals []uint32) {
	b := ix.pending
	if len(b) > maxPending {
		return
	}
	if ix.unsaved.IsZero() {
		ix.unsaved = time.Now()
	}
	if len(b) == 0 || id != ix.changed {
		b = append(append(b, opVolume), id[:]...)
	}
	ix.pending, ix.changed = appendChange(b, op, &x, seals), id
}

func appendChange(b []byte, op uint64, x *extent.Extent, seals []uint32) []byte {
	fields := []uint64{op, x.Start, x.Sectors, x.LSN, x.Loc.Ref, uint64(x.Loc.Sector), uint64(x.Loc.Epoch)}
	switch op {
	case opRemove:
		fields = fields[:4]
	case opAdd:
		fields = fields[:6]
	}
	for _, n := range fields {
		b = binary.AppendUvarint(b, n)
	}
	for _, seal := range seals {
		b = le.AppendUint32(b, seal)
	}
	return b
}

// change is a decoded change to a range.
type change struct {
	extent.Extent
	op    uint64
	seals []byte
}

// decode reads the change at the start of b. It returns its length, or 0 if it is invalid.
func (c *change) decode(b []byte) int {
	at, valid := 0, true
	next := func(most uint64) uint64 {
		v, n := binary.Uvarint(b[at:])
		at, valid = at+max(n, 0), valid && n > 0 && v <= most
		return v
	}
	*c = change{op: next(opAddPaged)}
	c.Kind, c.Start = extent.Data, next(extent.MaxSectors)
	c.Sectors, c.LSN = next(extent.MaxSectors-c.Start), next(math.MaxUint64)
	if !valid || c.op < opAdd || c.Sectors == 0 {
		return 0
	}
	if c.op == opRemove {
		return at
	}
	c.Loc.Ref, c.Loc.Sector = next(math.MaxUint64), uint32(next(maxBlocks*blockSectors))
	if c.op != opAdd {
		c.Loc.Epoch = uint32(next(math.MaxUint32))
	}
	var size int
	if c.op != opAddPaged {
		size = int(blockCount(c.Extent)) * sealBytes
	}
	if !valid || c.Sectors > maxBlocks*blockSectors || len(b)-at < size {
		return 0
	}
	c.seals = b[at : at+size]
	return at + size
}

// appendSeals appends the logged seals of a part of c.
func (c *change) appendSeals(seals []uint32, part *extent.Extent) []uint32 {
	base, _ := blocksOf(&c.Extent)
	for block, end := blocksOf(part); block < end && c.op != opAddPaged; block++ {
		seals = append(seals, le.Uint32(c.seals[(block-base)*sealBytes:]))
	}
	return seals
}

// Save has the changes written in the background.
func (ix *Index) Save() {
	select {
	case ix.log.wake <- struct{}{}:
	default:
	}
}

// Settle waits until the changes would survive the end of the process, ctx ends or the disk stalls.
// Before Start it does not wait.
func (ix *Index) Settle(ctx context.Context) {
	ix.mu.RLock()
	since, onlyLogs := ix.unsaved, ix.onlyLogs
	ix.mu.RUnlock()
	if since.IsZero() || onlyLogs {
		return
	}
	ctx, cancel := context.WithDeadline(ctx, since.Add(stallTimeout))
	defer cancel()
	written := make(chan struct{})
	select {
	case ix.log.settle <- written:
	case <-ix.log.done:
		return
	case <-ctx.Done():
	}
	select {
	case <-written:
	case <-ctx.Done():
	}
}

// Close makes the index durable. It follows Start.
func (ix *Index) Close() {
	close(ix.log.stop)
	<-ix.log.done
	ix.output.close()
	ix.batches.close()
	ix.handles.closeAll()
}

func (ix *Index) writeLoop() {
	l := &ix.log
	defer close(l.done)
	var syncDue <-chan time.Time
	for {
		if syncDue == nil && (l.current.unsynced || l.previous.unsynced) {
			syncDue = time.After(syncAfter)
		}
		select {
		case <-l.wake:
			ix.warnUnsaved(ix.write())
		case written := <-l.settle:
			ix.warnUnsaved(ix.write())
			close(written)
		case <-syncDue:
			syncDue = nil
			ix.warnUnsaved(errors.Join(l.previous.sync(), l.current.sync()))
		case <-l.stop:
			ix.warnUnsaved(errors.Join(ix.write(), l.previous.close(), l.current.close()))
			return
		}
	}
}

// write appends the pending changes as one frame. It changes files once the other has nothing of use.
func (ix *Index) write() error {
	l := &ix.log
	ix.mu.Lock()
	changes := ix.pending
	ix.pending = nil
	ix.mu.Unlock()
	if len(changes) == 0 {
		return nil
	}
	defer func() {
		ix.mu.Lock()
		defer ix.mu.Unlock()
		if ix.unsaved = (time.Time{}); len(ix.pending) > 0 {
			ix.unsaved = time.Now()
		}
	}()
	f := &l.current
	if ix.drainPrevious() {
		if err := f.sync(); err != nil { // it may have the only other copy of old segments
			return err
		}
		l.previous, l.current = l.current, l.previous
		f.size = 0
	}
	if f.size == 0 {
		if err := f.begin(ix.opt.FS, l.previous.round+1); err != nil {
			return err
		}
		ix.mu.Lock()
		ix.round = f.round
		ix.mu.Unlock()
	}
	frame := append(make([]byte, headerBytes, headerBytes+len(changes)), changes...)
	le.PutUint64(frame[8:], f.round)
	le.PutUint32(frame[16:], uint32(len(changes)))
	le.PutUint64(frame, xxh3.HashSeed(frame[8:], l.seed))
	if _, err := f.file.WriteAt(frame, f.size); err != nil {
		return err
	}
	f.size, f.unsynced = f.size+int64(len(frame)), true
	ix.mu.Lock()
	ix.locator.logEnd, ix.locator.tail = logPosition{f.round, f.size}, ix.locator.tail+int64(len(frame))
	ix.mu.Unlock()
	return nil
}

// drainPrevious reports whether the log should change files, because the current one is large and no
// segment depends on the previous one. While a file of the pool does, each call logs one of them again.
func (ix *Index) drainPrevious() bool {
	l := &ix.log
	if l.current.size <= l.changeAt || ix.Loading() {
		return false
	}
	relogged := l.relogged // then that is among the changes which the caller has yet to write
	ix.mu.Lock()
	l.changeAt, l.relogged = 2*ix.totals.logBytes, false
	if l.current.size <= l.changeAt {
		ix.mu.Unlock()
		return false
	}
	stale, needed := ix.staleFileLocked()
	ix.mu.Unlock()
	if l.relogged = stale != 0; l.relogged {
		ix.relog(stale)
	}
	return !needed && !relogged
}

// staleFileLocked returns a file that depends on the log's previous file, or 0, and whether any segment does.
func (ix *Index) staleFileLocked() (id uint64, needed bool) {
	for e := ix.logged.Front(); e != nil && e.Value.(*segment).round < ix.round; {
		s := e.Value.(*segment)
		e = e.Next()
		switch {
		case s.sectors == 0:
			ix.renewLocked(s)
		case s.file != nil:
			return s.id, true
		default:
			needed = true
		}
	}
	return 0, needed
}

// relog adds all extents of a segment to the pending changes.
func (ix *Index) relog(segment uint64) {
	var left []extent.Extent
	for _, id := range ix.Volumes(segment) {
		for step := range slices.Chunk(ix.Extents(id, segment), lockedExtents) {
			ix.mu.Lock()
			for _, x := range step {
				left = ix.survivorsLocked(id, x, left)
				for _, y := range left {
					ix.logAddLocked(id, y, ix.segments[segment].sealsOf(&y))
				}
			}
			ix.mu.Unlock()
		}
	}
	ix.mu.Lock()
	defer ix.mu.Unlock()
	if s := ix.segments[segment]; s != nil && len(ix.pending) <= maxPending {
		ix.renewLocked(s)
	}
}

// renewLocked records that a segment depends only on the log's current file.
func (ix *Index) renewLocked(s *segment) {
	s.round = ix.round
	ix.logged.MoveToBack(s.logged)
}

// begin empties or creates the file.
func (f *logFile) begin(fsys vfs.FS, round uint64) error {
	if f.round = round; f.file != nil {
		return f.file.Truncate(0)
	}
	file, err := fsys.OpenFile(f.path, os.O_RDWR|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	f.file = file
	return fsys.SyncDir(filepath.Dir(f.path))
}

func (f *logFile) sync() error {
	if !f.unsynced {
		return nil
	}
	f.unsynced = false
	return f.file.SyncData()
}

func (f *logFile) close() error {
	if f.file == nil {
		return nil
	}
	return cmp.Or(f.sync(), f.file.Close())
}

func (ix *Index) warnUnsaved(err error) {
	ix.warnOfWrite("cannot save the index of the segments; a restart may fetch written data from the bucket", err)
}

func (ix *Index) warnOfWrite(text string, err error) {
	if ix.warn(text, err); err != nil && ix.opt.OnWriteFailure != nil {
		ix.opt.OnWriteFailure(err)
	}
}

// warn logs at a limited rate, unless err is nil.
func (ix *Index) warn(text string, err error, attrs ...any) {
	if err != nil {
		ix.warnings.Do(func() { ix.opt.Logger.Warn("read cache: "+text, append(attrs, "err", err)...) })
	}
}
