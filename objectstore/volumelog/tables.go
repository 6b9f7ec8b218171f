package volumelog

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"unsafe"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// TableCache keeps the frame tables of compressed objects and the indexes of thinned ones, and evicts
// at random. A table is only a hint: frames are verified on their own, and a failure evicts the
// table. A nil TableCache keeps nothing. Safe for concurrent use.
type TableCache struct {
	store TableStore // may be nil

	mu      sync.Mutex // guards what follows
	free    int64      // bytes
	tables  map[objectID]objectTable
	loading map[objectID]chan struct{} // closed when the request ends
}

type objectID struct {
	volume uuid.UUID
	Position
}

// NewTableCache returns a cache that uses up to about the given number of bytes.
func NewTableCache(bytes int64) *TableCache {
	return &TableCache{free: bytes, tables: map[objectID]objectTable{}, loading: map[objectID]chan struct{}{}}
}

// objectTable has one of its fields set.
type objectTable struct {
	lengths []uint32
	thin    *thinObject
	suspect bool // a read has failed, so the stored table may be wrong
}

func (t objectTable) cost() int64 {
	if t.thin != nil {
		return int64(1024 + len(t.thin.header.Extents)*int(unsafe.Sizeof(Extent{})))
	}
	return int64(96 + len(t.lengths)*format.FrameLengthBytes)
}

// Add keeps the frame table of h, if a reader could need it.
func (c *TableCache) Add(h *Header) {
	if id := (objectID{h.Volume, h.Position()}); c != nil && len(h.FrameLengths) > 1 && !slices.Equal(c.cached(id).lengths, h.FrameLengths) {
		c.keep(id, h.FrameLengths)
	}
}

func (c *TableCache) keep(id objectID, lengths []uint32) {
	c.add(id, objectTable{lengths: lengths})
	if c.store != nil {
		c.store.Put(id.storeKey(), encodeStoredTable(lengths))
	}
}

func (c *TableCache) add(id objectID, table objectTable) {
	if c == nil {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.forgetLocked(id)
	c.free -= table.cost()
	for victim := range c.tables {
		if c.free >= 0 {
			break
		}
		c.forgetLocked(victim)
	}
	c.tables[id] = table
}

func (c *TableCache) forget(id objectID) { c.add(id, objectTable{suspect: true}) }

func (c *TableCache) forgetLocked(id objectID) {
	if table, ok := c.tables[id]; ok {
		c.free += table.cost()
		delete(c.tables, id)
	}
}

func (c *TableCache) cached(id objectID) objectTable {
	if c == nil {
		return objectTable{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.tables[id]
}

// load returns the frame table of an object. Concurrent callers share one request.
func (c *TableCache) load(ctx context.Context, b objectstore.Bucket, volume uuid.UUID, loc Location) ([]uint32, error) {
	if c == nil {
		return readFrameLengths(ctx, b, volume, loc)
	}
	id, done := objectID{volume, loc.Position()}, make(chan struct{})
	for {
		c.mu.Lock()
		lengths, other := c.tables[id].lengths, c.loading[id]
		if lengths == nil && other == nil {
			c.loading[id] = done
		}
		c.mu.Unlock()
		if lengths != nil {
			return lengths, nil
		} else if other == nil {
			break
		}
		select {
		case <-other:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
	lengths, err := c.fetch(ctx, b, id, loc)
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.loading, id)
	close(done)
	return lengths, err
}

// fetch brings a table into memory, from the store or else from the bucket.
func (c *TableCache) fetch(ctx context.Context, b objectstore.Bucket, id objectID, loc Location) ([]uint32, error) {
	if c.store != nil && !c.cached(id).suspect {
		if lengths := decodeStoredTable(c.store.Get(ctx, id.storeKey())); lengths != nil {
			c.add(id, objectTable{lengths: lengths})
			return lengths, nil
		}
	}
	lengths, err := readFrameLengths(ctx, b, id.volume, loc)
	if err == nil {
		c.keep(id, lengths)
	}
	return lengths, err
}

func readFrameLengths(ctx context.Context, b objectstore.Bucket, id uuid.UUID, loc Location) ([]uint32, error) {
	key := LogKey(id, loc.Position())
	buf := make([]byte, min(format.PayloadOffset(loc), format.ExtendedFixed+format.MaxFrames*format.FrameLengthBytes))
	n, err := b.GetRange(ctx, key, 0, buf)
	if err != nil {
		return nil, err
	}
	lengths, err := format.DecodeFrameLengths(buf[:n])
	if err != nil {
		return nil, fmt.Errorf("%s: %w", key, err)
	}
	return lengths, nil
}
