package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// inBucket reports whether an extent of a read's plan comes from the home map.
func inBucket(x *extent.Extent) bool { return x.Kind != extent.Zero && x.Loc.Epoch != 0 }

// addParts gives the adjacent extents of the home map at the start of list their place in the
// read's memory, splits them into parts, and returns their number.
func (v *Volume) addParts(b *Borrowed, list []extent.Extent) (n int) {
	for n = 1; n < len(list) && inBucket(&list[n]) && list[n].Start == list[n-1].End(); {
		n++
	}
	bufs := b.take(int64(list[n-1].End()-list[0].Start) * sectorBytes)
	var buf []byte
	for _, x := range list[:n] {
		version := v.versionOf(&x)
		for x.Sectors > 0 {
			if len(buf) == 0 {
				buf, bufs = bufs[0], bufs[1:]
			}
			part := firstPart(x)
			part.Sectors = min(part.Sectors, uint64(len(buf))/sectorBytes)
			size := part.Sectors * sectorBytes
			b.parts = append(b.parts, part)
			b.pieces = append(b.pieces, readcache.Piece{Sector: part.Start, Version: version, Data: buf[:size]})
			buf, x = buf[size:], x.Part(part.End(), x.Sectors-part.Sectors)
		}
	}
	return n
}

// readCached fills the parts that are on the disk or in memory, and counts their bytes and those of
// the others.
func (v *Volume) readCached(b *Borrowed) (hit, missed int64) {
	v.readDisk(b.pieces, (*readcache.DiskVolume).Read)
	for i := range b.pieces {
		p := &b.pieces[i]
		if p.Found = p.Found || v.fromMemory(noWait, &b.parts[i], p.Data, demand) || v.fromAncestors(noWait, &b.parts[i], p.Data, demand); p.Found {
			hit += int64(len(p.Data))
		} else {
			missed += int64(len(p.Data))
		}
	}
	return hit, missed
}

func (v *Volume) frameKey(loc volumelog.Location) readcache.Key {
	return readcache.Key{Volume: cmp.Or(v.snaps.isolated, v.objectVolume(loc.Epoch)), Epoch: loc.Epoch, Seq: loc.Seq, Chunk: loc.Sector / frameSectors, Home: v.room.number}
}

// fromMemory takes a part from a frame that was fetched earlier, and reports whether it could.
func (v *Volume) fromMemory(ctx context.Context, x *extent.Extent, into []byte, pri priority) bool {
	if v.e.tier.disk.Up() && v.room.fetcher.has(v, frameOf(x)) {
		return false // join the fetch instead of admitting the data twice
	}
	ref := v.e.reads.Hit(v.frameKey(frameOf(x)))
	return ref != nil && v.useFrame(ctx, ref, x, into, pri)
}

// useFrame copies a part from its frame, admits it, and releases the frame.
func (v *Volume) useFrame(ctx context.Context, ref readcache.Ref, x *extent.Extent, into []byte, pri priority) bool {
	defer ref.Release()
	if v.e.tier.disk.Up() {
		v.admitFetched(ctx, x.Start, x.Sectors, &frameRun{frameOf(x), [][]byte{ref.Bytes()}}, pri.source())
		if pri == demand {
			v.diskFor(x).MarkRead(ctx, x.Start, x.Sectors)
		}
	}
	return copyPart(into, ref.Bytes(), x)
}

// readBucket fetches all missing parts at once. After a failure it retries one of them alone until
// the bucket answers, and then the rest together again.
func (v *Volume) readBucket(p *patience, b *Borrowed) error {
	for {
		var wants []want
		for i := range b.pieces {
			if !b.pieces[i].Found {
				wants = append(wants, want{part: b.parts[i], into: &b.pieces[i]})
			}
		}
		if err := v.room.fetcher.submit(v, wants, demand).wait(p.context()); err == nil {
			return nil
		}
		if err := p.context().Err(); err != nil {
			return err
		}
		for i := range b.pieces {
			if piece := &b.pieces[i]; !piece.Found {
				if err := v.retryPart(p.context(), &b.parts[i], piece.Data); err != nil {
					return err
				}
				piece.Found = true
				break
			}
		}
	}
}

var errShortObject = errors.New("the object ends before the extent does")

// isBucketDamage reports whether a fetch failed because its object is missing or corrupt.
func isBucketDamage(err error) bool {
	return errors.Is(err, objectstore.ErrNotFound) || errors.Is(err, objectstore.ErrCorrupt) || errors.Is(err, errShortObject)
}

// isUnreadable reports whether a fetch failed because of its object, so that retries cannot help.
func isUnreadable(err error) bool {
	return isBucketDamage(err) || errors.Is(err, objectstore.ErrArchived)
}

// retryPart fetches the frame of one part until it succeeds, ctx ends, or damage is certain.
func (v *Volume) retryPart(ctx context.Context, x *extent.Extent, into []byte) error {
	loc := frameOf(x)
	get := func(ctx context.Context, frame []byte) (int, error) {
		wire := wires[0].Get().(*[]byte)
		defer wires[0].Put(wire)
		got, err := v.readFrames(ctx, loc, 1, *wire)
		if err == nil {
			v.outlet.note(nil, false, time.Time{}) // the bucket is reachable
		}
		return copy(frame, got), err
	}
	for retry := backoff.New(50*time.Millisecond, 2*time.Second); ; {
		ref, err := v.e.reads.Get(ctx, v.frameKey(loc), get)
		if err == nil && !v.useFrame(noWait, ref, x, into, demand) {
			err = errShortObject
		}
		switch {
		case err == nil:
			return nil
		case errors.Is(err, objectstore.ErrArchived): // intact, so not recorded as damage
			v.event("error", "unreadable", fmt.Sprintf("%d sectors at sector %d: %v. %s", x.Sectors, x.Start, err, objectstore.Advice(err)))
			return fmt.Errorf("%w: %w", ErrUnreadable, err)
		case ctx.Err() == nil && isBucketDamage(err):
			return v.missed(ctx, x, err)
		case retry.Wait(ctx) != nil:
			return ctx.Err()
		}
	}
}
