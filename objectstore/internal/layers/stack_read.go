package layers

import (
	"context"
	"math"
	"slices"
	"sort"
	"sync"

	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/internal/request"
)

// stackReader reads ascending ranges of a Stack. It reads a layer only where those above have gaps.
type stackReader struct {
	ctx       context.Context
	stack     *Stack
	floor     int  // the lowest layer to read; zeros are left out if it is 0
	caches    bool // it adds the blocks that it reads to the cache, which a scan must not
	localOnly bool
	cursors   []layerCursor
}

// layerCursor is a place in one layer.
type layerCursor struct {
	Entry // the first that ends after the last offset sought
	local *localLayer
	ref   *Layer
	head  *LayerHead
	part  *LayerPart

	slot             []byte // of part, if it has just been fetched
	table, group     []byte
	runs             int    // in group
	groupEnd, runEnd uint64 // in the volume
	decoder          format.EntryDecoder

	tableBuffer, groupBuffer []byte
}

var stackReaders = sync.Pool{New: func() any { return new(stackReader) }}

func (s *Stack) newReader(ctx context.Context, floor int) *stackReader {
	r, n := stackReaders.Get().(*stackReader), len(s.Manifest().Layers)
	r.ctx, r.stack, r.floor, r.cursors = ctx, s, floor, slices.Grow(r.cursors, n)[:n]
	for i := range r.cursors {
		r.cursors[i].local, r.cursors[i].ref = s.layers[i], &s.m.Layers[i]
	}
	return r
}

func (r *stackReader) close() {
	clear(r.cursors)
	*r = stackReader{cursors: r.cursors[:0]}
	stackReaders.Put(r)
}

// read visits the entries between two offsets, clipped. from must not lie before an earlier to.
func (r *stackReader) read(from, to uint64, visit func(Entry) error) error {
	return r.readLayer(len(r.cursors)-1, from, to, visit)
}

func (r *stackReader) readLayer(level int, from, to uint64, visit func(Entry) error) (err error) {
	if level < r.floor {
		return nil
	}
	for c := &r.cursors[level]; from < to && err == nil; {
		if c.End() <= from {
			if err := r.seek(c, from, to); err != nil {
				return err
			}
		}
		end := min(to, c.End())
		switch {
		case end <= from: // the next part begins after the range
			return r.readLayer(level-1, from, to, visit)
		case c.Offset > from:
			end = min(to, c.Offset)
			err = r.readLayer(level-1, from, end, visit)
		case c.Kind != format.ExtentZero || r.floor > 0:
			err = visit(c.Entry.Part(from, end))
		}
		from = end
	}
	return err
}

// seek moves to the first entry that ends after pos, unless its part begins at limit or later.
func (r *stackReader) seek(c *layerCursor, pos, limit uint64) (err error) {
	if c.part == nil || pos >= c.part.End {
		if err := r.readHead(c); err != nil {
			return err
		}
		parts := c.head.Ranges
		i := sort.Search(len(parts), func(i int) bool { return parts[i].End > pos })
		if i == len(parts) {
			c.Entry = Entry{Offset: math.MaxUint64}
		}
		if i == len(parts) || parts[i].Start >= limit {
			return nil
		}
		c.part, c.slot = &parts[i], nil
		if c.table, err = r.block(c, 0, c.part.tableBytes(), &c.tableBuffer); err != nil {
			return err
		}
	}
	if pos >= c.groupEnd {
		g := sort.Search(c.part.groups(), func(g int) bool { return le.Uint64(c.table[g*tableRowBytes:]) > pos })
		from, to := c.part.groupSpan(c.table, g)
		if c.group, err = r.block(c, from, to, &c.groupBuffer); err != nil {
			return err
		}
		full := c.part.scale.groupEntries()
		c.groupEnd, c.runs = le.Uint64(c.table[g*tableRowBytes:]), ceilDiv(min(full, int(c.part.Entries)-g*full), c.part.scale.runEntries())
	}
	if pos >= c.runEnd {
		run := c.runs - 1
		for c.runEnd = c.groupEnd; run > 0 && le.Uint64(c.group[run*runStateBytes:]) > pos; run-- {
			c.runEnd = le.Uint64(c.group[run*runStateBytes:])
		}
		c.decoder = decoderAt(c.group[run*runStateBytes:], c.group[c.runs*runStateBytes:])
	}
	for c.End() <= pos {
		if c.decoder.Read(&c.Entry); c.decoder.Bad {
			return request.Corruptf("the local copy of %s is invalid", c.part.ref().Key())
		}
	}
	return nil
}

func (r *stackReader) readHead(c *layerCursor) (err error) {
	if c.head == nil {
		c.head = c.local.localHead(c.ref)
	}
	if c.head == nil && r.localOnly {
		return ErrNotLocal
	} else if c.head == nil {
		c.head, err = c.local.fetchHead(r.ctx, r.stack.b, c.ref)
	}
	return err
}

// block returns a block of the cursor's part from memory, the file or the bucket. It may use buffer.
func (r *stackReader) block(c *layerCursor, from, to int, buffer *[]byte) (block []byte, err error) {
	p, cache := c.part, &c.local.store.cache
	if c.slot != nil {
		return c.slot[from:to], nil
	}
	if block = cache.get(p.blockName(from)); len(block) == to-from {
		return block, nil
	}
	if p.Index == 0 {
		if c.slot, err = p.newSlot(r.stack.m, p.Inline); err != nil {
			return nil, err
		}
	} else {
		if block = slices.Grow((*buffer)[:0], to-from)[:to-from]; !r.caches {
			*buffer = block
		}
		if c.local.readAt(block, p.slotAt+int64(from)) && p.blockIntact(block, from) {
			if c.local.store.counters.fileReads.Add(1); r.caches {
				cache.add(p.blockName(from), block)
			}
			return block, nil
		}
		if r.localOnly {
			return nil, ErrNotLocal
		}
		if c.slot, err = c.local.fetchSlot(r.ctx, r.stack.b, r.stack.m, c.head, p); c.slot == nil {
			return nil, err
		}
	}
	if p.Index == 0 || err != nil && r.caches { // the file does not have it
		p.cacheSlot(cache, c.slot)
	}
	return c.slot[from:to], nil
}

func (p *LayerPart) cacheSlot(cache *blockCache, slot []byte) {
	p.eachBlock(slot, func(block []byte, at int) bool {
		cache.add(p.blockName(at), slices.Clone(block))
		return true
	})
}
