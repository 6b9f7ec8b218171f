package journal

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"
	"sort"
	"sync"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/vfs"
)

// Segments are released in order, so one record that is still needed would hold all later ones.
// Retain copies such records into spill files. They keep their Location and their place in the
// order of replay. This file has the spill's state, reads and recovery; retain.go changes it.

// spill is the part of the journal that precedes its live segments.
type spill struct {
	changing sync.Mutex // serializes Retain, and guards the next three fields
	number   uint64     // the highest that a file has had
	listed   bool       // a manifest exists
	unsure   bool       // writing the manifest failed: either version may be the durable one

	// Guarded by Journal.mu. Retain alone replaces from and files, and never changes them in place.
	from    map[uuid.UUID]uint64 // of the volumes that have records in files
	files   []*spillFile         // in journal order
	retired []*spillFile         // deleted, and open for the readers that pinned them
	pins    map[uint64]int       // by generation, once its slot is recycled
}

// spillFile holds the retained records of consecutive generations. It never changes.
type spillFile struct {
	spillInfo
	payload segment // reads and verifies the blocks
	recs    []spilled
	shares  []share
}

// spilled is a record in a spill file.
type spilled struct {
	Record
	loc Location // where it was committed
	at  uint32   // block of its payload in the file
}

// share is the room that one volume's records of one generation take in a spill file.
type share struct {
	volume     uuid.UUID
	generation uint64
	bytes      int64
}

func (l Location) compare(o Location) int {
	return cmp.Or(cmp.Compare(l.Segment, o.Segment), cmp.Compare(l.Block, o.Block))
}

// spillBytes returns the room that a record takes in a spill file.
func (r *Record) spillBytes() int64 {
	return spillEntryBytes + int64(r.payloadBlocks())*(BlockSize+sumBytes)
}

// retains reports whether from includes a volume's records of a generation.
func retains(from map[uuid.UUID]uint64, volume uuid.UUID, generation uint64) bool {
	first, ok := from[volume]
	return ok && generation >= first
}

func (f *spillFile) covers(generation uint64) bool {
	return f.recs[0].loc.Segment <= generation && generation <= f.recs[len(f.recs)-1].loc.Segment
}

// find returns the record whose payload includes a block, or nil.
func (f *spillFile) find(loc Location) *spilled {
	i := sort.Search(len(f.recs), func(i int) bool { return f.recs[i].loc.compare(loc) > 0 }) - 1
	if i < 0 || f.recs[i].loc.Segment != loc.Segment || loc.Block-f.recs[i].loc.Block >= f.recs[i].payloadBlocks() {
		return nil
	}
	return &f.recs[i]
}

// covering returns the file that has the retained records of a generation, or nil.
func (s *spill) covering(generation uint64) *spillFile {
	i := sort.Search(len(s.files), func(i int) bool { return s.files[i].recs[0].loc.Segment > generation }) - 1
	if i < 0 || !s.files[i].covers(generation) {
		return nil
	}
	return s.files[i]
}

// find returns the record whose payload includes a block, and its file. The record may be nil.
func (s *spill) find(loc Location) (*spillFile, *spilled) {
	if f := s.covering(loc.Segment); f != nil {
		if r := f.find(loc); r != nil {
			return f, r
		}
	}
	for _, f := range s.retired {
		if r := f.find(loc); r != nil {
			return f, r
		}
	}
	return nil, nil
}

func (s *spill) unpin(generation uint64) {
	if s.pins[generation] == 0 {
		panic("journal: Unpin without Pin")
	}
	if s.pins[generation]--; s.pins[generation] == 0 {
		delete(s.pins, generation)
		s.closeUnpinned()
	}
}

// closeUnpinned closes the retired files that no reader can need.
func (s *spill) closeUnpinned() {
	s.retired = slices.DeleteFunc(s.retired, func(f *spillFile) bool {
		for generation := range s.pins {
			if f.covers(generation) {
				return false
			}
		}
		_ = f.payload.close() // read-only
		return true
	})
}

func (s *spill) close() {
	for _, f := range slices.Concat(s.files, s.retired) {
		_ = f.payload.close() // read-only
	}
	s.files, s.retired = nil, nil
}

// readSpilled is ReadvAt for a generation whose slot is recycled.
func (j *Journal) readSpilled(loc Location, off int64, into [][]byte) error {
	j.mu.Lock()
	f, r := j.spill.find(loc)
	if r == nil {
		j.mu.Unlock()
		return fmt.Errorf("%w: generation %d", ErrReleased, loc.Segment)
	}
	j.spill.pins[loc.Segment]++
	j.mu.Unlock()
	defer j.Unpin(loc.Segment)

	at := int64(r.at+loc.Block-r.loc.Block)*BlockSize + off
	for _, b := range into {
		if off < 0 || at+int64(len(b)) > int64(r.at+r.payloadBlocks())*BlockSize {
			return fmt.Errorf("%w: read beyond the payload at block %d of segment generation %d", ErrInvalid, loc.Block, loc.Segment)
		}
		if err := j.read(context.Background(), &f.payload, at, b); err != nil {
			return err
		}
		at += int64(len(b))
	}
	return nil
}

// Spilled reports whether spill files hold records of a volume.
func (j *Journal) Spilled(volume uuid.UUID) bool {
	j.mu.Lock()
	defer j.mu.Unlock()
	_, ok := j.spill.from[volume]
	return ok
}

// SpillBytes returns the size of the spill files.
func (j *Journal) SpillBytes() (n int64) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, f := range j.spill.files {
		n += f.size()
	}
	return n
}

// openSpillFile opens a spill file and verifies its index.
func (j *Journal) openSpillFile(info spillInfo) (_ *spillFile, err error) {
	path := j.spillPath(info.Number)
	damage := func(detail string) error { return &CorruptError{Path: path, Detail: detail + advice} }
	file, err := j.opts.FS.OpenFile(path, os.O_RDONLY, 0)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, damage("spill file is missing")
	}
	if err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	}
	defer func() {
		if err != nil {
			file.Close()
		}
	}()
	if size, err := file.Size(); err != nil {
		return nil, fmt.Errorf("journal: %w", err)
	} else if size != info.size() {
		return nil, damage(fmt.Sprintf("file has %d bytes instead of %d", size, info.size()))
	}
	index := make([]byte, info.IndexBytes)
	if n, err := file.ReadAt(index, int64(info.Blocks)*BlockSize); n != len(index) {
		return nil, fmt.Errorf("journal: read %s: %w", path, err)
	}
	recs, sums, err := decodeSpillIndex(index)
	if err != nil || crc32.Checksum(index, castagnoli) != info.IndexCRC || len(sums) != int(info.Blocks) {
		return nil, damage("the index of the spill file is damaged")
	}
	f := &spillFile{spillInfo: info, recs: recs, payload: segment{path: path, file: file, out: file, blocks: info.Blocks, sums: sums, spilled: recs}}
	places := map[share]int{}
	for i := range recs {
		key := share{volume: recs[i].Volume, generation: recs[i].loc.Segment}
		k, ok := places[key]
		if !ok {
			k, places[key], f.shares = len(f.shares), len(f.shares), append(f.shares, key)
		}
		f.shares[k].bytes += recs[i].spillBytes()
	}
	return f, nil
}

// openSpill opens the spill files, given the newest segment or nil. It returns the generation
// through which they replace the segments, and the paths of leftovers.
func (r *recovery) openSpill(newest *segment) (through uint64, leftovers []string, err error) {
	j, path := r.j, r.j.manifestPath()
	b, err := vfs.ReadFile(j.opts.FS, path, manifestMost)
	switch {
	case errors.Is(err, fs.ErrNotExist) && len(r.spills) == 0:
		return 0, nil, nil
	case errors.Is(err, fs.ErrNotExist):
		return 0, nil, &CorruptError{Path: path, Detail: "the manifest of the spill files is missing" + advice}
	case err != nil:
		return 0, nil, fmt.Errorf("journal: %w", err)
	}
	m, err := decodeManifest(b)
	if errors.Is(err, ErrVersion) {
		return 0, nil, fmt.Errorf("%s: %w", path, err)
	} else if err != nil {
		return 0, nil, &CorruptError{Path: path, Detail: "the manifest of the spill files is damaged" + advice}
	}
	for _, info := range m.Files {
		f, err := j.openSpillFile(info)
		if err != nil {
			return 0, nil, err
		}
		j.spill.files = append(j.spill.files, f)
	}
	for _, number := range r.spills {
		j.spill.number = max(j.spill.number, number)
		if !slices.ContainsFunc(m.Files, func(i spillInfo) bool { return i.Number == number }) {
			leftovers = append(leftovers, j.spillPath(number))
		}
	}
	if newest != nil && m.Incarnation == r.headers[newest.generation].incarnation && m.Through < newest.generation {
		j.spill.from, j.spill.listed = m.From, true
		return m.Through, leftovers, nil
	}
	if len(m.Files) > 0 {
		return 0, nil, &CorruptError{Path: path, Detail: "the segments that follow the spill files are missing or were replaced" + advice}
	}
	return 0, append(leftovers, path), nil
}

// noteSpillName reports whether a name in the journal's directory belongs to the spill.
func (r *recovery) noteSpillName(name string) bool {
	if number, ok := spillNumber(name); ok && name == filepath.Base(r.j.spillPath(number)) {
		r.spills = append(r.spills, number)
		return true
	}
	return name == manifestName
}

// replaySpill hands the retained records to the caller.
func (r *recovery) replaySpill() error {
	for _, f := range r.j.spill.files {
		for _, s := range f.recs {
			if !retains(r.j.spill.from, s.Volume, s.loc.Segment) {
				continue
			}
			if s.Kind == KindNote {
				s.Note = make([]byte, s.PayloadBytes)
				if err := r.j.read(context.Background(), &f.payload, int64(s.at)*BlockSize, s.Note); errors.Is(err, ErrCorrupt) {
					return &CorruptError{Path: f.payload.path, Segment: s.loc.Segment, Block: s.at, Detail: "payload of a note is damaged" + advice}
				} else if err != nil {
					return err
				}
			}
			s.Digest = s.digest(f.payload.sums[s.at:][:s.payloadBlocks()])
			if err := r.replay(s.Record, s.loc); err != nil {
				return err
			}
		}
	}
	return nil
}
