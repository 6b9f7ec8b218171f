package importpass

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"maps"
	"slices"

	"github.com/google/uuid"

	"github.com/isergate/isergate/gateway/diskimage"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	block      = diskimage.DeltaBlock
	pageBytes  = diskimage.DeltaPage
	pageBlocks = pageBytes / block
)

// unknown is the digest of a block whose content is not known. It matches no content.
var unknown = diskimage.Digest(bytes.Repeat([]byte{0xff}, len(diskimage.Digest{})))

// A page holds the digests of pageBytes of a volume. It is stored under a random name, without the
// blocks of zeros. An index names the pages that describe one snapshot, and is stored under that
// snapshot's UUID. It leaves out the pages of zeros. Integers are big-endian.
//
//	page:  { block: 2 | digest: 32 }
//	index: { page: 4 | name: 16 }
type (
	page  [pageBlocks]diskimage.Digest
	index map[int64]uuid.UUID
)

const pageEntry, indexEntry = 2 + 32, 4 + 16

func (p *page) encode() (b []byte) {
	for i, d := range p {
		if d != (diskimage.Digest{}) {
			b = append(binary.BigEndian.AppendUint16(b, uint16(i)), d[:]...)
		}
	}
	return b
}

func decodePage(b []byte) (*page, error) {
	p := new(page)
	for entry := range slices.Chunk(b, pageEntry) {
		if len(entry) < pageEntry || binary.BigEndian.Uint16(entry) >= pageBlocks {
			return nil, volumelog.ErrNoDigests
		}
		p[binary.BigEndian.Uint16(entry)] = diskimage.Digest(entry[2:])
	}
	return p, nil
}

func (x index) encode() (b []byte) {
	for _, n := range slices.Sorted(maps.Keys(x)) {
		name := x[n]
		b = append(binary.BigEndian.AppendUint32(b, uint32(n)), name[:]...)
	}
	return b
}

func decodeIndex(b []byte) (index, error) {
	x := index{}
	for entry := range slices.Chunk(b, indexEntry) {
		if len(entry) < indexEntry {
			return nil, volumelog.ErrNoDigests
		}
		x[int64(binary.BigEndian.Uint32(entry))] = uuid.UUID(entry[4:])
	}
	return x, nil
}

// table holds the digests of a volume's present content. One page is in memory, and replaces the
// stored one.
type table struct {
	store  func() volumelog.DigestStore
	index  index
	number int64 // of open
	open   *page
	dirty  bool
}

// load replaces the table with that of a snapshot, and reports whether the bucket has it.
func (t *table) load(ctx context.Context, snapshot uuid.UUID) (found bool, _ error) {
	b, err := t.store().Get(ctx, snapshot)
	var x index
	if err == nil {
		x, err = decodeIndex(b)
	}
	if errors.Is(err, volumelog.ErrNoDigests) {
		return false, nil
	} else if err != nil {
		return false, err
	}
	*t = table{store: t.store, index: x}
	return true, nil
}

// save stores the table as that of a snapshot, which must hold the present content.
func (t *table) save(ctx context.Context, snapshot uuid.UUID) error {
	if err := t.flush(ctx); err != nil {
		return err
	}
	return t.store().Put(ctx, snapshot, t.index.encode())
}

// read returns a page that must not be changed. All blocks of a lost page are unknown.
func (t *table) read(ctx context.Context, number int64) (p *page, _ error) {
	name, stored := t.index[number]
	if t.open != nil && t.number == number {
		return t.open, nil
	} else if !stored {
		return new(page), nil
	}
	b, err := t.store().Get(ctx, name)
	if err == nil {
		p, err = decodePage(b)
	}
	if errors.Is(err, volumelog.ErrNoDigests) {
		return (*page)(slices.Repeat([]diskimage.Digest{unknown}, pageBlocks)), nil
	}
	return p, err
}

// edit returns a page that the caller may change until its next call of the table.
func (t *table) edit(ctx context.Context, number int64) (*page, error) {
	p, err := t.read(ctx, number)
	if err == nil && p != t.open {
		err = t.flush(ctx)
	}
	if err != nil {
		return nil, err
	}
	t.number, t.open, t.dirty = number, p, true
	return p, nil
}

func (t *table) flush(ctx context.Context) error {
	if !t.dirty {
		return nil
	}
	if b, name := t.open.encode(), uuid.New(); len(b) == 0 {
		delete(t.index, t.number)
	} else if err := t.store().Put(ctx, name, b); err != nil {
		return err
	} else {
		t.index[t.number] = name
	}
	t.dirty = false
	return nil
}

// next returns the first page from the given one on that may hold more than zeros.
func (t *table) next(from int64) (number int64, found bool) {
	if _, stored := t.index[from]; stored {
		return from, true
	}
	number, found = t.number, t.dirty && t.number >= from
	for n := range t.index {
		if n >= from && (!found || n < number) {
			number, found = n, true
		}
	}
	return number, found
}

// sweep deletes all objects but those of the table, which was saved for the snapshot.
func (t *table) sweep(ctx context.Context, snapshot uuid.UUID) error {
	keep := map[uuid.UUID]bool{snapshot: true}
	for _, name := range t.index {
		keep[name] = true
	}
	return t.store().DeleteExcept(ctx, keep)
}
