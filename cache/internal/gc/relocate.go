package gc

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// archivedRetry is for how long automatic compaction leaves an archived object alone.
const archivedRetry = 24 * time.Hour

// logRelocation waits until destage has stored r under the LSN of a vacancy, or else of a new note.
// The journal holds the note alone, so after a crash or a failover the object is empty, as it is
// for a nil r.
func (c *Collector) logRelocation(ctx context.Context, r *destage.Relocation) (err error) {
	if err := cmp.Or(ctx.Err(), c.env.Serving()); err != nil {
		return err
	}
	lsn, filled := uint64(0), false
	if r != nil {
		lsn, filled = c.destage.FillVacancy(r)
	}
	if !filled {
		if lsn, err = c.host.LogRelocation(ctx, r); err != nil {
			return err
		}
	}
	// Give up if destage fails: other volumes wait for the slot.
	for {
		c.destage.Urge(lsn)
		if err := c.host.AwaitObject(ctx, c.env.CommandWait, lsn); err != context.DeadlineExceeded || ctx.Err() != nil {
			return err
		}
		if c.destage.Failing() {
			return fmt.Errorf("destage is failing: %w", work.ErrBusy)
		}
	}
}

// relocator moves the live data of objects to new ones, several at a time.
type relocator struct {
	c *Collector
	claim
	rest     time.Duration           // see pace
	progress func(done, total int64) // may be nil
	// declines gets the live extents of each victim with ifLocal, and reports whether they should stay.
	declines func(*candidate, []extent.Extent) bool

	mu           sync.Mutex // guards the rest during rewrite
	moved, total int64      // bytes
	unreadable   error      // why some data stayed where it was
}

// copier returns the relocator of a flatten or a repair. It precedes all compaction, and never rests.
func (c *Collector) copier(progress func(done, total int64)) *relocator {
	return &relocator{c: c, claim: claim{urgency: math.Inf(1), requested: true}, progress: progress}
}

func liveBytesOf(objects []candidate) (n int64) {
	for _, o := range objects {
		n += o.Bytes
	}
	return n
}

// rewrite relocates the victims' live data. Data of consecutive victims shares new objects.
func (r *relocator) rewrite(ctx context.Context, victims []candidate) error {
	r.total = max(r.total, liveBytesOf(victims))
	return r.run(ctx, func(ctx context.Context, b *batcher) error {
		return r.c.locate(ctx, victims, func(o *candidate, spans []span) error { return b.add(ctx, o, spans) })
	})
}

// run relocates the extents that feed gives to a batcher.
func (r *relocator) run(ctx context.Context, feed func(context.Context, *batcher) error) error {
	c, pool := r.c, r.c.slots.relocations
	pool.relocators.Add(1)
	defer pool.relocators.Add(-1)
	c.relocating.Add(1)
	defer c.relocating.Add(-1)
	moves, ctx := errgroup.WithContext(ctx)
	moves.Go(func() error {
		b := batcher{r: r, moves: moves, pace: newPace(c, r.rest)}
		defer b.release()
		if err := feed(ctx, &b); err != nil {
			return err
		}
		return b.flush(ctx)
	})
	return moves.Wait()
}

// batcher gathers live extents into objects, and starts a move for each.
type batcher struct {
	r       *relocator
	moves   *errgroup.Group
	pace    *pace
	garbage int64 // bytes, of the victims so far

	// The next object. It holds a slot while it is gathered, so that its extents are current.
	open    bool
	slot    slotKind
	extents []extent.Extent
	bytes   int64
}

// add gathers what the map still has of a victim within spans.
func (b *batcher) add(ctx context.Context, o *candidate, spans []span) error {
	c := b.r.c
	lookup := c.tier.LookupClean
	if c.destage.Backlogged() { // the victim would stay until the writes over it are uploaded
		lookup = func(start, sectors uint64) ([]extent.Extent, error) { return c.home.Lookup(start, sectors, nil) }
	}
	each := func(visit func(extent.Extent) error) error {
		for _, s := range spans {
			current, err := lookup(s.start, s.sectors)
			if err != nil {
				return err
			}
			for _, x := range current {
				if home.ObjectOf(&x) != o.position {
					continue
				}
				if err := visit(x); err != nil {
					return err
				}
			}
		}
		return nil
	}
	if o.ifLocal {
		var live []extent.Extent
		err := each(func(x extent.Extent) error {
			live = append(live, x)
			return nil
		})
		if err != nil || b.r.declines(o, live) {
			return cmp.Or(err, ctx.Err())
		}
	}
	// It looks the extents up again, because it may wait for slots between them.
	if err := each(func(x extent.Extent) error { return b.addExtent(ctx, x) }); err != nil {
		return err
	}
	b.garbage += o.garbage()
	return ctx.Err()
}

func (b *batcher) addExtent(ctx context.Context, x extent.Extent) error {
	if b.bytes+int64(home.PayloadOf(&x)) > b.r.c.env.MaxObjectBytes || len(b.extents) == destage.MaxObjectRecords {
		if err := b.flush(ctx); err != nil {
			return err
		}
	}
	if err := b.reserve(ctx); err != nil {
		return err
	}
	b.extents, b.bytes = append(b.extents, x), b.bytes+int64(home.PayloadOf(&x))
	return nil
}

// reserve waits until the next object has a slot.
func (b *batcher) reserve(ctx context.Context) (err error) {
	if b.open {
		return nil
	}
	if err := b.pace.wait(ctx, b.garbage); err != nil {
		return err
	}
	b.slot, err = b.r.c.slots.relocations.take(ctx, &b.r.claim)
	b.open = err == nil
	return err
}

// release returns the slot of an object that was not started.
func (b *batcher) release() {
	if b.open {
		b.r.c.slots.relocations.give(&b.r.claim, b.slot)
	}
}

// flush starts the move of the gathered extents.
func (b *batcher) flush(ctx context.Context) error {
	if !b.open {
		return nil
	}
	extents, bytes := b.extents, b.bytes
	b.extents, b.bytes = nil, 0
	return b.start(ctx, bytes, func(paid bool) error { return b.r.move(ctx, extents, paid) })
}

// start runs the move of an object of the given size in a slot.
func (b *batcher) start(ctx context.Context, bytes int64, move func(paid bool) error) error {
	if err := b.reserve(ctx); err != nil {
		return err
	}
	paid := !b.r.c.destage.Backlogged()
	if paid { // before it takes its place in the log, where writes would wait behind it
		if err := b.r.c.env.Pacer.Charge(ctx, bytes); err != nil {
			return err
		}
	}
	r, slot, done := b.r, b.slot, b.pace.start()
	b.open = false
	b.moves.Go(func() error {
		defer r.c.slots.relocations.give(&r.claim, slot)
		defer done()
		return move(paid)
	})
	return nil
}

// move writes one object.
func (r *relocator) move(ctx context.Context, batch []extent.Extent, paid bool) error {
	object, err := r.read(ctx, disjoint(batch))
	if err != nil || len(object.Extents) == 0 {
		return err
	}
	return r.store(ctx, object, paid)
}

func (r *relocator) store(ctx context.Context, object *destage.Relocation, paid bool) error {
	object.Paid = paid
	if err := r.c.logRelocation(ctx, object); err != nil {
		return err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.moved += int64(len(object.Data)); r.progress != nil {
		r.progress(min(r.moved, r.total), r.total)
	}
	return nil
}

// disjoint sorts extents, and drops those that overlap an earlier one. They were looked up at different
// times, between which a rollback may have mapped an address to another victim.
func disjoint(batch []extent.Extent) []extent.Extent {
	slices.SortFunc(batch, func(a, b extent.Extent) int { return cmp.Compare(a.Start, b.Start) })
	kept := batch[:0]
	for _, x := range batch {
		if len(kept) == 0 || x.Start >= kept[len(kept)-1].End() {
			kept = append(kept, x)
		}
	}
	return kept
}

func (r *relocator) skip(x *extent.Extent, cause error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.unreadable = fmt.Errorf("object %v: %w", home.ObjectOf(x), cause)
}

// skipped reports whether some data was unreadable.
func (r *relocator) skipped() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.unreadable != nil
}

// read gets the data of extents, and leaves out the unreadable parts.
func (r *relocator) read(ctx context.Context, list []extent.Extent) (*destage.Relocation, error) {
	size := 0
	for i := range list {
		size += home.PayloadOf(&list[i])
	}
	data := make([]byte, size)
	parts, pieces, err := r.c.tier.PeekMapped(ctx, list, data, !r.c.tariff().free(), func(p volumelog.Position) { r.c.archived.Store(p, time.Now()) })
	if err != nil {
		return nil, err
	}
	object := &destage.Relocation{Data: data[:0]}
	suspects := map[volumelog.Position]bool{}
	for i, x := range parts {
		if !pieces[i].Found && r.c.home.HasMoved(&x) { // it was overwritten, and a cycle may have deleted its object
			continue
		}
		if !pieces[i].Found && r.c.isArchived(home.ObjectOf(&x)) {
			r.skip(&x, objectstore.ErrArchived)
			continue
		}
		if !pieces[i].Found {
			suspects[home.ObjectOf(&x)] = true
			r.skip(&x, work.ErrUnreadable)
			continue
		}
		if x.Kind == extent.Same {
			object.Extents = append(object.Extents, x)
		} else {
			object.Extents = extent.Append(object.Extents, 0, x)
		}
		object.Data = appendInPlace(object.Data, pieces[i].Data)
	}
	_, err = r.c.integrity.FindDamaged(ctx, slices.Collect(maps.Keys(suspects)))
	return object, err
}

// appendInPlace is append that copies nothing if piece already follows data in memory.
func appendInPlace(data, piece []byte) []byte {
	if rest := data[len(data):cap(data)]; len(piece) > 0 && len(piece) <= len(rest) && &rest[0] == &piece[0] {
		return data[:len(data)+len(piece)]
	}
	return append(data, piece...)
}

// isArchived reports whether a recent relocation found an object archived.
func (c *Collector) isArchived(p volumelog.Position) bool {
	found, ok := c.archived.Load(p)
	return ok && time.Since(found.(time.Time)) < archivedRetry
}

// rewriteWhere relocates the live data of the matching objects, limit or more for each walk of the map.
func (r *relocator) rewriteWhere(ctx context.Context, match func(volumelog.Position) bool, limit int) error {
	if !r.c.env.Format3() {
		return ErrWaiting
	}
	return r.c.besideCycles(ctx, func(ctx context.Context) error {
		var last volumelog.Position
		for more := true; more; {
			victims, bytes, err := r.c.firstMatches(ctx, func(p volumelog.Position) bool { return last.Before(p) && match(p) }, limit)
			if err != nil {
				return err
			}
			r.total = r.moved + bytes
			if err := r.rewrite(ctx, victims); err != nil {
				return err
			}
			if more = len(victims) >= limit; more {
				last = victims[len(victims)-1].position
			}
		}
		return r.c.host.AwaitUploads(ctx, true) // dirty sectors were skipped
	})
}

// Repair rewrites the live data of the objects that are known to be damaged, and returns its size.
func (c *Collector) Repair(ctx context.Context) (bytes int64, err error) {
	damaged := map[volumelog.Position]bool{}
	for _, o := range c.integrity.Damage().Objects {
		damaged[o.Position] = true
	}
	if len(damaged) == 0 {
		return 0, nil
	}
	r := c.copier(nil)
	if err := r.rewriteWhere(ctx, func(p volumelog.Position) bool { return damaged[p] }, walkObjects); err != nil || r.moved == 0 {
		return r.moved, err
	}
	if err = c.integrity.Recheck(ctx); err == nil && c.collectable() == nil {
		// The older checkpoint still refers to the damaged objects.
		err = c.besideCycles(ctx, c.retireCheckpoints)
	}
	return r.moved, err
}
