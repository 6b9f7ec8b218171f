package cache

import (
	"context"
	"errors"
	"fmt"

	"github.com/isergate/isergate/cache/journal"
)

// Range is a range of bytes of a volume.
type Range struct{ Off, Len int64 }

// Deallocate makes the ranges read as zeros: metadata only, any size. It returns when the ack
// level, or the flush level if fua, is reached. The ranges take effect one by one, in order.
func (v *Volume) Deallocate(ctx context.Context, ranges []Range, fua bool) error {
	for _, r := range ranges {
		if err := v.check(r.Off, r.Len); err != nil {
			return err
		}
	}
	due := v.Due(fua)
	var last *op
	for i, r := range ranges {
		o, err := v.reserve(ctx, 0, nil)
		w := caller
		if i == len(ranges)-1 {
			w = committer
		}
		if err == nil {
			_, err = o.submit(journal.Record{Kind: journal.KindZero, Offset: uint64(r.Off), Length: uint64(r.Len)}, due, w)
		}
		if err != nil {
			if last == nil {
				return v.notTaken(err)
			}
			_ = last.awaitJournal() // no outcome is open when the command ends, with the first error
			if errors.Is(err, ErrNotTaken) {
				return ErrStandby // the earlier ranges were taken
			}
			return err
		}
		if last != nil {
			last.leave() // the journal is in order: the last one is there when all are
		}
		last = o
	}
	if last == nil {
		return nil
	}
	if len(ranges) == 1 {
		return last.finishWrite(ctx, fua)
	}
	return last.finish(ctx)
}

// WriteSame writes block, one logical block, to every block of r: one block of
// payload, any size of range.
func (v *Volume) WriteSame(ctx context.Context, r Range, block []byte, fua bool) error {
	if err := v.check(r.Off, r.Len); err != nil {
		return err
	}
	v.mu.RLock()
	bs := int(v.cfg.BlockSize)
	v.mu.RUnlock()
	if len(block) != bs {
		return fmt.Errorf("a pattern of %d bytes for blocks of %d: %w", len(block), bs, ErrRange)
	}
	due := v.Due(fua)
	o, err := v.reserve(ctx, int64(len(block)), nil)
	if err != nil {
		return v.notTaken(err)
	}
	copy(o.mem.bufs[0], block)
	_, err = o.submit(journal.Record{Kind: journal.KindSame, Offset: uint64(r.Off), Length: uint64(r.Len), PayloadBytes: uint32(len(block))}, due, committer)
	if err != nil {
		return err
	}
	return o.finishWrite(ctx, fua)
}
