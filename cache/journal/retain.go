package journal

import (
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"maps"
	"os"
	"slices"
	"syscall"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/vfs"
)

// Retention says which records are still needed.
type Retention struct {
	// From names the volumes whose records are needed, each from a generation on.
	From map[uuid.UUID]uint64
	// Skip, if not nil, is asked about each such note, and reports that replay does not need it.
	Skip func(note []byte) bool
}

// Retain releases the segments and spilled records up to a generation, except for the records that
// keep names. Those are replayed and read as before, from spill files. A record that was released
// once is never retained again.
//
// Retain blocks while it copies. After an error nothing is released and the journal still works,
// though a restart may find the change made. A caller that uses Retain must not use Release.
func (j *Journal) Retain(ctx context.Context, through uint64, keep Retention) error {
	s := &j.spill
	s.changing.Lock()
	defer s.changing.Unlock()
	j.mu.Lock()
	oldest := j.live[0].generation
	through = max(through, oldest-1)
	err := j.usableLocked()
	if through >= j.live[len(j.live)-1].generation {
		err = ErrActive
	}
	if err != nil {
		j.mu.Unlock()
		return err
	}
	segments := slices.Clone(j.live[:through+1-oldest])
	j.mu.Unlock()

	from := make(map[uuid.UUID]uint64, len(keep.From))
	for volume, first := range keep.From {
		from[volume] = max(first, oldest)
		if before, ok := s.from[volume]; ok {
			from[volume] = max(first, before)
		}
	}
	var fresh []moving
	for _, seg := range segments {
		if fresh, err = j.appendRetained(fresh, seg, from, keep.Skip); err != nil {
			return err
		}
	}
	maps.DeleteFunc(from, func(volume uuid.UUID, _ uint64) bool { return s.from[volume] == 0 })
	for i := range fresh {
		if r := &fresh[i]; from[r.Volume] == 0 {
			from[r.Volume] = r.loc.Segment
		}
	}
	files := s.files
	if len(fresh) > 0 || s.unsure || !maps.Equal(from, s.from) {
		if files, from, err = j.respill(ctx, through, from, fresh); err != nil {
			return err
		}
	}

	j.mu.Lock()
	defer j.mu.Unlock()
	for _, f := range s.files {
		if !slices.Contains(files, f) {
			s.retired = append(s.retired, f)
		}
	}
	s.files, s.from = files, from
	s.closeUnpinned()
	for _, seg := range segments {
		seg.unneeded = true
	}
	j.releaseLocked()
	return nil
}

// batchRef locates a batch in its segment, so that Retain reads only the headers that it needs.
type batchRef struct {
	block   uint32
	volumes uint64 // a Bloom filter of volumeBits
}

func volumeBits(volume *[16]byte) uint64 {
	h := xxh3.Hash(volume[:])
	return 1<<(h&63) | 1<<(h>>6&63) | 1<<(h>>12&63)
}

// moving is a record on its way into a new spill file.
type moving struct {
	spilled          // at refers to source
	source  *segment // a slot, or the payload of a spill file
}

// appendRetained appends the records of a sealed segment that from includes.
func (j *Journal) appendRetained(list []moving, s *segment, from map[uuid.UUID]uint64, skip func([]byte) bool) ([]moving, error) {
	var wanted []uint64
	for volume, first := range from {
		if first <= s.generation {
			wanted = append(wanted, volumeBits((*[16]byte)(&volume)))
		}
	}
	if len(wanted) == 0 {
		return list, nil
	}
	reader, note := recovery{j: j}, make([]byte, MaxNoteBytes)
	for _, b := range s.batches {
		if !slices.ContainsFunc(wanted, func(bits uint64) bool { return b.volumes&bits == bits }) {
			continue
		}
		h, region, err := reader.batchAt(s, b.block)
		if errors.Is(err, errNoBatch) || errors.Is(err, errBadBatch) ||
			err == nil && (h.generation != s.generation || h.incarnation != j.incarnation) {
			err = &CorruptError{Path: s.path, Segment: s.generation, Block: b.block, Detail: "batch header is damaged"}
		}
		if err != nil {
			return nil, err
		}
		for i := range h.records {
			rec, block := h.record(region, i)
			if !retains(from, rec.Volume, s.generation) {
				continue
			}
			if text := note[:min(rec.PayloadBytes, MaxNoteBytes)]; rec.Kind == KindNote && skip != nil &&
				j.read(context.Background(), s, int64(block)*BlockSize, text) == nil && skip(text) {
				continue
			}
			list = append(list, moving{spilled{rec, Location{s.generation, block}, block}, s})
		}
	}
	return list, nil
}

// spillGroup is what becomes one file of the next manifest.
type spillGroup struct {
	files []*spillFile
	fresh []moving
	bytes int64 // of the records that count
	loose bool  // may take more
}

// planSpill drops the files without retained records, and groups small or half-empty neighbours.
// It also returns from without the volumes that have no records left.
func (j *Journal) planSpill(from map[uuid.UUID]uint64, fresh []moving) (groups []spillGroup, left map[uuid.UUID]uint64) {
	left = map[uuid.UUID]uint64{}
	add := func(g spillGroup) {
		if n := len(groups) - 1; n >= 0 && g.loose && groups[n].loose && groups[n].bytes < j.opts.SegmentBytes {
			last := &groups[n]
			last.files, last.fresh, last.bytes = append(last.files, g.files...), g.fresh, last.bytes+g.bytes
		} else if g.bytes > 0 {
			groups = append(groups, g)
		}
	}
	for _, f := range j.spill.files {
		g := spillGroup{files: []*spillFile{f}}
		for _, s := range f.shares {
			if retains(from, s.volume, s.generation) {
				g.bytes, left[s.volume] = g.bytes+s.bytes, from[s.volume]
			}
		}
		if g.loose = g.bytes < j.opts.SegmentBytes/16 || g.bytes < f.size()/2; g.bytes > 0 {
			add(g)
		}
	}
	if len(fresh) > 0 {
		g := spillGroup{fresh: fresh, loose: true}
		for i := range fresh {
			g.bytes, left[fresh[i].Volume] = g.bytes+fresh[i].spillBytes(), from[fresh[i].Volume]
		}
		add(g)
	}
	return groups, left
}

// records lists what the group's file would hold.
func (g *spillGroup) records(from map[uuid.UUID]uint64) (list []moving) {
	for _, f := range g.files {
		for _, r := range f.recs {
			if retains(from, r.Volume, r.loc.Segment) {
				list = append(list, moving{r, &f.payload})
			}
		}
	}
	return append(list, g.fresh...)
}

// respill makes a new set of spill files durable, deletes all others, and returns the set.
func (j *Journal) respill(ctx context.Context, through uint64, from map[uuid.UUID]uint64, fresh []moving) (files []*spillFile, left map[uuid.UUID]uint64, err error) {
	s := &j.spill
	if !s.listed { // so that Open can tell the leftover of a crash from a lost manifest
		if err := j.writeManifest(manifest{}); err != nil {
			return nil, nil, err
		}
	}
	var made []*spillFile
	defer func() {
		for _, f := range made {
			if err != nil {
				_ = f.payload.close() // read-only
			}
		}
		if err != nil && !s.unsure {
			j.sweepSpill(s.files)
		}
	}()
	groups, left := j.planSpill(from, fresh)
	for _, g := range groups {
		if g.fresh == nil && len(g.files) == 1 && g.bytes >= g.files[0].size()/2 {
			files = append(files, g.files[0])
			continue
		}
		f, err := j.writeSpillFile(ctx, g.records(from))
		if err != nil && g.files != nil { // compaction can wait, for example for disk space
			if files, err = append(files, g.files...), nil; g.fresh == nil {
				continue
			}
			f, err = j.writeSpillFile(ctx, g.fresh)
		}
		if err != nil {
			return nil, nil, err
		}
		files, made = append(files, f), append(made, f)
	}
	m := manifest{Through: through, From: left}
	for _, f := range files {
		m.Files = append(m.Files, f.spillInfo)
	}
	if err := j.writeManifest(m); err != nil {
		return nil, nil, err
	}
	j.sweepSpill(files)
	return files, left, nil
}

func (j *Journal) writeManifest(m manifest) error {
	m.Incarnation = j.incarnation
	b, err := m.encode()
	if err == nil {
		err = vfs.WriteFile(j.opts.FS, j.manifestPath(), b, 0o600)
	}
	if j.spill.unsure = err != nil && j.spill.listed; err != nil {
		return fmt.Errorf("journal: %w", err)
	}
	j.spill.listed = true
	return nil
}

// sweepSpill deletes the spill files other than listed. The next sweep or Open repeats a failure.
func (j *Journal) sweepSpill(listed []*spillFile) {
	keep := make(map[uint64]bool, len(listed))
	for _, f := range listed {
		keep[f.Number] = true
	}
	infos, err := j.listOwn()
	for _, info := range infos {
		if number, ok := spillNumber(info.Name); ok && !keep[number] {
			err = errors.Join(err, j.opts.FS.Remove(j.spillPath(number)))
		}
	}
	if err != nil {
		j.opts.Logger.Warn("cannot delete an unused spill file", "err", err)
	}
}

// SpillRoom returns how many more bytes of spill files the disk can take.
func (j *Journal) SpillRoom() (int64, error) {
	free, err := j.opts.FS.Free(j.opts.Dir)
	return free - j.opts.SpillKeepFree, err
}

// spillStep is how much of a spill file is written and synced at a time, so that a commit's sync
// never waits for more than one batch's worth.
const spillStep = defaultMaxBatchBytes

// writeSpillFile makes a durable file of the records, and opens it.
func (j *Journal) writeSpillFile(ctx context.Context, recs []moving) (_ *spillFile, err error) {
	var size int64
	for i := range recs {
		size += recs[i].spillBytes()
	}
	if room, err := j.SpillRoom(); err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	} else if size > room {
		return nil, fmt.Errorf("%w in %s: free at least %d MiB", syscall.ENOSPC, j.opts.Dir, (size-room+1<<20-1)>>20)
	}
	j.spill.number++
	info := spillInfo{Number: j.spill.number}
	file, err := j.opts.FS.OpenFile(j.spillPath(info.Number), os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	defer func() {
		file.Close() // synced, or not used
		if err != nil {
			_ = j.opts.FS.Remove(j.spillPath(info.Number)) // else the next sweep does
		}
	}()
	var buf, index []byte
	var written int64
	flush := func() error {
		_, err := file.WriteAt(buf, written)
		if err == nil {
			err = file.SyncData()
		}
		written, buf = written+int64(len(buf)), buf[:0]
		return errors.Join(err, ctx.Err())
	}
	for i := range recs {
		r := &recs[i]
		blocks, start := r.payloadBlocks(), len(buf)
		buf = slices.Grow(buf, int(blocks)*BlockSize)[:start+int(blocks)*BlockSize]
		if err := j.readForSpill(r.source, r.at, buf[start:]); err != nil {
			return nil, err
		}
		index = appendSpillEntry(index, &r.Record, r.loc, r.source.sums[r.at:][:blocks])
		info.Blocks += blocks
		if len(buf) >= spillStep {
			if err := flush(); err != nil {
				return nil, err
			}
		}
	}
	info.IndexBytes, info.IndexCRC = uint32(len(index)), crc32.Checksum(index, castagnoli)
	buf = append(buf, index...)
	if err := flush(); err != nil {
		return nil, err
	}
	if err := j.opts.FS.SyncDir(j.opts.Dir); err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	j.metrics.spilled.Add(float64(size))
	return j.openSpillFile(info)
}

// readForSpill reads whole blocks. A corrupt block is no error: it is copied with its original
// checksum, so that it still fails when it is read. An unreadable one is an error, because its segment
// may hold the only copy, and the disk may return that later.
func (j *Journal) readForSpill(s *segment, block uint32, b []byte) error {
	if len(b) == 0 {
		return nil
	}
	err := j.readBlocks(context.Background(), s, block, b)
	for damage := (*CorruptError)(nil); errors.As(err, &damage); {
		b, block = b[(damage.Block+1-block)*BlockSize:], damage.Block+1
		if len(b) == 0 {
			return nil
		}
		err = j.readBlocks(context.Background(), s, block, b)
	}
	return err
}
