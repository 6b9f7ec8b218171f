package cache

import (
	"bytes"
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/gather"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	scatteredRegion = 4 << 20  // bytes that are looked up at once
	scatteredBatch  = 16 << 20 // bytes that are fetched at once
	scatteredPiece  = 64 << 10 // the most that emit gets at once
)

// scatteredExtents bounds the extents that ReadScattered holds in memory.
var scatteredExtents = gather.IndexExtents

// ReadScattered is for copying a whole volume. It examines a large range from off on, and returns its
// end. If that range is fragmented in the bucket, it reads it object by object, bypassing the cache's
// eviction order, and reports true. Otherwise it reads nothing, because Read is faster.
//
// emit gets the mapped data in any order, and must not keep it. A sector that is written or relocated
// meanwhile may come more than once, each time with a content that it had during the call.
func (v *Volume) ReadScattered(ctx context.Context, off int64, emit func(off int64, data []byte) error) (end int64, read bool, err error) {
	if err := v.check(off, int64(v.home.Attributes(0).BlockSize)); err != nil {
		return 0, false, err
	}
	r := newScatteredRead(v, emit)
	s := gather.Scanner{
		Lookup: func(start, sectors uint64) ([]extent.Extent, error) { return r.lookup(ctx, start, sectors) },
		Misses: v.tier.Misses, Region: scatteredRegion / sectorBytes, Index: scatteredExtents, MinScans: 8,
		BatchBytes: v.e.opt.MaxObjectBytes / 2, FetchBytes: v.e.opt.MaxObjectBytes / 8,
	}
	w, err := s.Survey(ctx, uint64(off)/sectorBytes, uint64(v.size.Load())/sectorBytes, nil)
	if read = err == nil && s.Scattered(w); read {
		visit := func(list []extent.Extent) error { return r.read(ctx, list) }
		err = s.ByObject(ctx, w, math.MaxInt, scatteredBatch, visit, visit)
	}
	return int64(w.End) * sectorBytes, read, err
}

type scatteredRead struct {
	v    *Volume
	emit func(off int64, data []byte) error
	term volumelog.Term
	base uint64 // LSN of the last rollback
	peek func(context.Context, []extent.Extent, []byte, func(volumelog.Position)) ([]extent.Extent, []readcache.Piece, error)
	data []byte
}

func newScatteredRead(v *Volume, emit func(off int64, data []byte) error) *scatteredRead {
	return &scatteredRead{v: v, emit: emit, term: v.ownership(), base: v.storedTable().Value().Base.LSN, peek: v.tier.Peek}
}

// lookup returns the mapped extents that a read would use.
func (r *scatteredRead) lookup(ctx context.Context, start, sectors uint64) ([]extent.Extent, error) {
	v, b, p := r.v, Borrowed{e: r.v.e}, work.Timeout{Parent: ctx, Limit: r.v.e.opt.CommandWait}
	defer p.Stop()
	if err := v.serving(); err != nil {
		return nil, err
	}
	err := v.withCompleteMap(&p, func() error {
		defer b.unpin()
		b.dirty, b.plan = nil, nil
		return v.plan(&p, &b, start, sectors)
	})
	if err == nil && v.replicated {
		if err = v.commits(&p, b.dirty); err == nil {
			err = v.rep.Current()
		}
	}
	if err == nil && (v.ownership() != r.term || v.snapshotTable().Value().Base.LSN != r.base) {
		err = fmt.Errorf("a rollback or failover interrupted the read: %w", ErrBusy)
	}
	return slices.DeleteFunc(b.plan, func(x extent.Extent) bool { return x.Kind == extent.Zero }), err
}

func (r *scatteredRead) read(ctx context.Context, list []extent.Extent) error {
	stored, size := list[:0], 0
	for _, x := range list {
		if x.Kind == extent.Data && x.Loc.Epoch != 0 {
			stored, size = append(stored, x), size+home.PayloadOf(&x)
		} else if err := r.readInPlace(ctx, x); err != nil {
			return err
		}
	}
	r.data = slices.Grow(r.data[:0], size)[:size]
	for retry := backoff.New(work.RetryFirst, work.RetryMax); ; {
		parts, pieces, err := r.peek(ctx, stored, r.data, func(volumelog.Position) {})
		if err != nil && work.Unreachable(err) && r.v.serving() == nil && retry.Wait(ctx) == nil {
			continue
		}
		for i := 0; i < len(parts) && err == nil; i++ {
			if pieces[i].Found {
				err = r.emit(int64(parts[i].Start)*sectorBytes, pieces[i].Data)
			} else { // it has been relocated, or Read reports the damage
				err = r.readInPlace(ctx, parts[i])
			}
		}
		return err
	}
}

// readInPlace emits what the blocks of x hold now.
func (r *scatteredRead) readInPlace(ctx context.Context, x extent.Extent) error {
	block := int64(r.v.home.Attributes(0).BlockSize) // a frame may end within a block
	for off, end := int64(x.Start)*sectorBytes/block*block, roundUp(int64(x.End())*sectorBytes, block); off < end; off += scatteredPiece {
		b, err := r.v.Read(ctx, off, min(scatteredPiece, end-off))
		if err != nil {
			return err
		}
		data := bytes.Join(b.Buffers(), nil)
		b.Release()
		if err := r.emit(off, data); err != nil {
			return err
		}
	}
	return nil
}
