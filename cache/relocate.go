package cache

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	// roundExtents bounds the extents that one walk of the map gathers for relocation.
	roundExtents = 1 << 18
	// roundObjects bounds their data, in full objects, because other volumes wait for the round.
	roundObjects = 256
	// relocateReads is how many GETs a relocation runs at a time.
	relocateReads = 4
	// archivedRetry is for how long automatic compaction leaves an archived object alone.
	archivedRetry = 24 * time.Hour
)

// relocation is the content of an object of relocated data. It is immutable once it is logged.
type relocation struct {
	extents []extent.Extent // at their old locations, by address
	data    []byte          // their payloads
}

func (r *relocation) fill(b *builder) error {
	if err := b.Reset(len(r.extents), len(r.data)); err != nil {
		return err
	}
	data := r.data
	for _, x := range r.extents {
		n := payloadOf(&x)
		if err := b.Relocate(entryOf(x), data[:n]); err != nil {
			return err
		}
		data = data[n:]
	}
	return nil
}

// relocation returns the data that a flight moves, or nil.
func (f *flight) relocation() *relocation {
	if f.carried == nil && f.recs[0].note != nil {
		return f.recs[0].note.relocation
	}
	return nil
}

// logRelocation journals a note, and waits until destage has stored r under its LSN. The journal
// holds the note alone, so after a crash or a failover the object is empty, as it is for a nil r.
func (v *Volume) logRelocation(ctx context.Context, r *relocation) error {
	if err := cmp.Or(ctx.Err(), v.serving()); err != nil {
		return err
	}
	if err := v.logNote(ctx, note{Relocate: true, relocation: r}); err != nil {
		return err
	}
	// Give up if destage fails: other volumes wait for their turn to compact.
	for lsn := v.acked.get().LSN; ; {
		v.destage.urge(lsn)
		if err := v.object.waitFor(ctx, v.e.opt.CommandWait, lsn); err != context.DeadlineExceeded || ctx.Err() != nil {
			return err
		}
		if v.destage.isFailing() {
			return fmt.Errorf("destage is failing: %w", ErrBusy)
		}
	}
}

// relocator moves the live data of objects to new ones, one new object at a time, because writes
// at level object wait behind it.
type relocator struct {
	v        *Volume
	rest     time.Duration           // times its working time, while the node serves commands
	progress func(done, total int64) // may be nil

	moved, total int64 // bytes
	unreadable   error // why some data stayed where it was
}

func liveBytesOf(objects []candidate) (n int64) {
	for _, o := range objects {
		n += o.bytes
	}
	return n
}

// rewrite relocates the victims' live data, in their order.
func (r *relocator) rewrite(ctx context.Context, victims []candidate) error {
	for r.total = liveBytesOf(victims); len(victims) > 0; {
		n, room := 0, roundObjects*r.v.e.opt.MaxObjectBytes
		for extents := 0; n < len(victims) && extents < roundExtents && room > 0; n++ {
			extents += victims[n].extents
			room -= victims[n].bytes
		}
		if err := r.v.outlet.compactions.do(ctx, func() error { return r.round(ctx, victims[:n]) }); err != nil {
			return err
		}
		victims = victims[n:]
	}
	return nil
}

func (r *relocator) round(ctx context.Context, victims []candidate) error {
	live := map[volumelog.Position][]extent.Extent{}
	for _, o := range victims {
		live[o.position] = make([]extent.Extent, 0, o.extents)
	}
	_, err := r.v.home.walk(ctx, func(x extent.Extent) {
		if list, ok := live[objectOf(&x)]; ok {
			live[objectOf(&x)] = append(list, x)
		}
	})
	if err != nil {
		return err
	}
	var batch []extent.Extent
	var bytes int64
	for _, o := range victims {
		for _, old := range live[o.position] {
			current, err := r.v.lookupClean(old.Start, old.Sectors) // some has been overwritten since
			if err != nil {
				return err
			}
			for _, x := range current {
				if objectOf(&x) != o.position {
					continue
				}
				if bytes+int64(payloadOf(&x)) > r.v.e.opt.MaxObjectBytes || len(batch) == maxObjectRecords {
					if err := r.move(ctx, batch); err != nil {
						return err
					}
					batch, bytes = batch[:0], 0
				}
				batch, bytes = append(batch, x), bytes+int64(payloadOf(&x))
			}
		}
	}
	return r.move(ctx, batch)
}

// move writes one object, and then yields to commands.
func (r *relocator) move(ctx context.Context, batch []extent.Extent) error {
	v, began, commands := r.v, time.Now(), r.v.e.activity()
	slices.SortFunc(batch, func(a, b extent.Extent) int { return cmp.Compare(a.Start, b.Start) })
	object, err := r.read(ctx, batch)
	if err != nil || len(object.extents) == 0 {
		return err
	}
	// Charged before it takes its place in the log, where writes would wait behind it.
	if err := v.e.pacer.charge(ctx, int64(len(object.data))); err != nil {
		return err
	}
	if err := v.logRelocation(ctx, object); err != nil {
		return err
	}
	if r.moved += int64(len(object.data)); r.progress != nil {
		r.progress(min(r.moved, r.total), r.total)
	}
	if v.e.activity() <= commands+1 { // the note
		return nil
	}
	return backoff.Sleep(ctx, min(r.rest*time.Since(began), v.e.opt.CommandWait))
}

// activity grows with each record that the node journals, and each read of destaged data.
func (e *Engine) activity() (n int64) {
	for _, v := range e.all() {
		n += int64(v.local.get().LSN) + v.tier.hits.Load() + v.tier.misses.Load()
	}
	return n
}

// read gets the data of extents from the read cache, or else from the bucket. It changes neither
// the disk's content nor its order of eviction. Unreadable parts are left out.
func (r *relocator) read(ctx context.Context, list []extent.Extent) (*relocation, error) {
	var parts []extent.Extent
	size := 0
	for _, x := range list {
		if size += payloadOf(&x); x.Kind == extent.Same {
			parts = append(parts, x) // its first block is all of its payload
		} else {
			parts = slices.AppendSeq(parts, partsOf(x))
		}
	}
	data, pieces := make([]byte, size), make([]readcache.Piece, len(parts))
	object := &relocation{data: data[:0]}
	for i, x := range parts {
		pieces[i] = readcache.Piece{Sector: x.Start, Version: r.v.versionOf(&x), Data: data[:payloadOf(&x)]}
		data = data[payloadOf(&x):]
	}
	r.v.readDisk(pieces, (*readcache.DiskVolume).Verify)
	var wants []want
	for i := range pieces {
		if pieces[i].Found {
			continue
		}
		if frame := r.v.e.reads.Hit(r.v.frameKey(frameOf(&parts[i]))); frame != nil {
			pieces[i].Found = copy(pieces[i].Data, payloadIn(frame.Bytes(), &parts[i])) > 0
			frame.Release()
		} else {
			wants = append(wants, want{part: parts[i], into: &pieces[i]})
		}
	}
	if err := r.fetch(ctx, wants); err != nil {
		return nil, err
	}
	suspects := map[volumelog.Position]bool{}
	for i, x := range parts {
		if !pieces[i].Found && r.v.isArchived(objectOf(&x)) {
			r.unreadable = fmt.Errorf("object %v: %w", objectOf(&x), objectstore.ErrArchived)
			continue
		}
		if !pieces[i].Found {
			suspects[objectOf(&x)] = true
			r.unreadable = fmt.Errorf("object %v: %w", objectOf(&x), ErrUnreadable)
			continue
		}
		if x.Kind == extent.Same {
			object.extents = append(object.extents, x)
		} else {
			object.extents = extent.Append(object.extents, 0, x)
		}
		object.data = append(object.data, pieces[i].Data...) // in place
	}
	_, err := r.v.findDamaged(ctx, slices.Collect(maps.Keys(suspects)))
	return object, err
}

// fetch fills the wants from the bucket, with one GET for all that are close together in an object.
func (r *relocator) fetch(ctx context.Context, wants []want) error {
	sortByLocation(wants)
	reads, ctx := errgroup.WithContext(ctx)
	reads.SetLimit(relocateReads)
	for len(wants) > 0 {
		n := 1
		for n < len(wants) && objectOf(&wants[n].part) == objectOf(&wants[0].part) && framesSpanned(wants[:n+1]) <= maxFetchFrames/2 {
			n++
		}
		run := wants[:n]
		reads.Go(func() error { return r.fetchRun(ctx, run) })
		wants = wants[n:]
	}
	return reads.Wait()
}

func framesSpanned(run []want) int {
	return int(run[len(run)-1].part.Loc.Sector/frameSectors-run[0].part.Loc.Sector/frameSectors) + 1
}

func (r *relocator) fetchRun(ctx context.Context, wants []want) error {
	first, n := frameOf(&wants[0].part), framesSpanned(wants)
	payload, err := r.v.readFrames(ctx, first, n, make([]byte, n*volumelog.FrameBytes))
	switch {
	case errors.Is(err, objectstore.ErrCorrupt) && n > 1: // save the intact frames
		return errors.Join(r.fetchRun(ctx, wants[:len(wants)/2]), r.fetchRun(ctx, wants[len(wants)/2:]))
	case errors.Is(err, objectstore.ErrArchived):
		r.v.collection.archived.Store(first.Position(), time.Now())
		return nil
	case isBucketDamage(err):
		return nil
	case err != nil:
		return err
	}
	run := frameRun{first, slices.Collect(slices.Chunk(payload, volumelog.FramePayload))}
	for _, w := range wants {
		w.into.Found = copy(w.into.Data, payloadIn(run.frameFor(&w.part), &w.part)) > 0
	}
	return nil
}

// isArchived reports whether a recent relocation found an object archived.
func (v *Volume) isArchived(p volumelog.Position) bool {
	found, ok := v.collection.archived.Load(p)
	return ok && time.Since(found.(time.Time)) < archivedRetry
}

// rewriteWhere relocates the live data of the matching objects, between collection cycles.
func (r *relocator) rewriteWhere(ctx context.Context, match func(volumelog.Position) bool) error {
	if r.v.e.FormatLevel() < volumelog.Format3 {
		return ErrCollectionWaiting
	}
	return r.v.inCollector(ctx, func(ctx context.Context) error {
		c, err := r.v.home.census(ctx)
		if err != nil {
			return err
		}
		var victims []candidate
		for p, live := range c.objects {
			if match(p) {
				victims = append(victims, candidate{position: p, liveData: live})
			}
		}
		slices.SortFunc(victims, func(a, b candidate) int { return cmp.Compare(a.newest, b.newest) })
		if err := r.rewrite(ctx, victims); err != nil {
			return err
		}
		return r.v.awaitUpload(ctx, max(r.v.acked.get().LSN, r.v.local.get().LSN)) // dirty sectors were skipped
	})
}

// relocateWhere returns once the home map refers to none of the matching objects.
func (v *Volume) relocateWhere(ctx context.Context, match func(volumelog.Position) bool, progress func(done, total int64)) error {
	r := relocator{v: v, rest: 1, progress: progress}
	if err := r.rewriteWhere(ctx, match); err != nil {
		return err
	}
	return r.unreadable
}

// Repair rewrites the live data of the objects that are known to be damaged, from the read cache
// and from their intact frames, and returns its size. Status tells whether damage remains.
func (v *Volume) Repair(ctx context.Context) (bytes int64, err error) {
	damaged := map[volumelog.Position]bool{}
	for _, o := range v.damage.state.Load().Objects {
		damaged[o.Position] = true
	}
	if len(damaged) == 0 {
		return 0, nil
	}
	r := relocator{v: v}
	if err := r.rewriteWhere(ctx, func(p volumelog.Position) bool { return damaged[p] }); err != nil || r.moved == 0 {
		return r.moved, err
	}
	if err = v.inWatcher(ctx, v.recheckDamage); err == nil && v.collectable() == nil {
		// The older checkpoint still refers to the damaged objects.
		err = v.inCollector(ctx, v.retireCheckpoints)
	}
	return r.moved, err
}
