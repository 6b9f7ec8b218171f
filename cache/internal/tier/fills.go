package tier

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// fills tracks the uploaded data of a volume that is not on the disk yet: objects in the disk's
// queue, and lines that were skipped because the disk lagged.
type fills struct {
	pending atomic.Int32  // objects in the queue
	ended   atomic.Uint32 // objects and moves that have left it

	mu      sync.Mutex                 // guards what follows
	objects map[volumelog.Position]int // in the queue
	skipped map[uint32]struct{}        // lines; nil unless refetch is running
}

// begin records that an object is being queued, and returns the function that ends that.
func (f *fills) begin(p volumelog.Position) (end func()) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.objects == nil {
		f.objects = map[volumelog.Position]int{}
	}
	f.objects[p]++
	f.pending.Add(1)
	return func() {
		f.mu.Lock()
		defer f.mu.Unlock()
		if f.objects[p]--; f.objects[p] == 0 {
			delete(f.objects, p)
		}
		f.ended.Add(1)
		f.pending.Add(-1)
	}
}

// awaitFill waits until the disk has the queued objects of these extents, unless it has stalled.
// ctx is only told of the wait.
func (t *Tier) awaitFill(ctx context.Context, list ...extent.Extent) {
	f := &t.fills
	if f.pending.Load() == 0 {
		return
	}
	f.mu.Lock()
	queued := slices.ContainsFunc(list, func(x extent.Extent) bool { return f.objects[home.ObjectOf(&x)] > 0 })
	f.mu.Unlock()
	if queued {
		vfs.WillWait(ctx)
		t.awaitReadable(ctx) // the disk's writer begins then
		t.node.disk.Wait(t.env.Ctx)
	}
}

// AwaitFills waits until the disk has the objects that were admitted or kept, unless it has stalled.
func (t *Tier) AwaitFills(ctx context.Context) {
	if t.fills.pending.Load() > 0 {
		t.Settle(ctx)
	}
	t.node.pool.Settle(ctx)
}

// Objects of at least minLentBytes stay in their builder's buffer until the disk has them, which
// saves a copy. Such buffers take at most maxLentBytes on a node.
const (
	minLentBytes = 1 << 20
	maxLentBytes = 36 << 20
)

// buffers are the payload buffers that the disk's writer has taken from builders.
type buffers struct {
	lent   atomic.Int64 // bytes
	spares sync.Pool    // of *[]byte
}

// reserve reports whether the buffer of b may be lent. The caller then calls take.
func (l *buffers) reserve(b *volumelog.Builder) bool {
	if b.Payload() < minLentBytes {
		return false
	}
	if l.lent.Add(int64(b.BufferBytes())) > maxLentBytes {
		l.lent.Add(-int64(b.BufferBytes()))
		return false
	}
	return true
}

// take exchanges the buffer of b for a spare one, and returns the function that frees it.
func (l *buffers) take(b *volumelog.Builder) (free func()) {
	buf, _ := l.spares.Get().(*[]byte)
	if buf == nil {
		buf = new([]byte)
	}
	*buf = b.SwapBuffer(*buf)
	return func() {
		l.lent.Add(-int64(cap(*buf)))
		l.spares.Put(buf)
	}
}

const (
	// maxSkippedLines bounds the memory for the skipped lines of a node. Further ones are fetched
	// when they are read.
	maxSkippedLines = 1 << 20
	refetchLines    = 8 << 20 / lineBytes // at a time
)

// skip remembers that the disk lacks uploaded data, and has it fetched later.
func (t *Tier) skip(x extent.Extent) {
	f, n := &t.fills, t.node
	if t.disk.Pinned() > 0 { // see Refill
		return
	}
	if n.cleaner.shedding.Load() && t.isSheddable(0) { // only the working set is worth a download
		t.Rewarm()
		return
	}
	now := time.Now()
	n.lastSkip.Store(&now)
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.skipped == nil {
		f.skipped = map[uint32]struct{}{}
		n.spawn(t.refetch)
	}
	before := len(f.skipped)
	room := maxSkippedLines - n.skippedLines.Load()
	for line := x.Start / readcache.LineSectors; line*readcache.LineSectors < x.End() && room > 0; line, room = line+1, room-1 {
		f.skipped[uint32(line)] = struct{}{}
	}
	n.skippedLines.Add(int64(len(f.skipped) - before))
}

// refetch loads the skipped lines from the bucket, while the disk keeps up with uploads.
func (t *Tier) refetch() {
	f, ctx := &t.fills, t.env.Ctx
	for {
		_ = backoff.Sleep(ctx, refillPause) // if ctx has ended, the lines are dropped below
		f.mu.Lock()
		lines := slices.Sorted(maps.Keys(f.skipped))
		if clear(f.skipped); len(lines) == 0 {
			f.skipped = nil
			f.mu.Unlock()
			return
		}
		f.mu.Unlock()
		for step := range slices.Chunk(lines, refetchLines) {
			t.refetchWhenQuiet(ctx, step)
		}
		t.node.skippedLines.Add(-int64(len(lines)))
	}
}

// refetchWhenQuiet retries while the bucket fails, but only twice if the disk does not take the data.
func (t *Tier) refetchWhenQuiet(ctx context.Context, lines []uint32) {
	retry := backoff.New(refillPause, time.Minute)
	for refused := 0; refused < 3 && ctx.Err() == nil && t.env.Stopped() == nil && t.node.disk.Up(); {
		if time.Since(*t.node.lastSkip.Load()) >= refillPause {
			err := t.refetchStep(ctx, lines)
			if err == nil || home.IsUnreadable(err) {
				return
			}
			if err == errNotCached {
				refused++
			}
		}
		_ = retry.Wait(ctx) // the loop checks ctx
	}
}

// refetchStep loads the lines that have a slot, and as many others as fit without an eviction.
func (t *Tier) refetchStep(ctx context.Context, lines []uint32) error {
	usage := t.node.Usage()
	free := (usage.Capacity - usage.Used) / lineBytes
	var list []extent.Extent
	for _, line := range lines {
		start := uint64(line) * readcache.LineSectors
		if !t.disk.HasLine(start) {
			if free--; free < 0 {
				continue
			}
		}
		more, err := t.LookupClean(start, readcache.LineSectors)
		if err != nil {
			return err
		}
		list = append(list, more...)
	}
	return t.load(ctx, t.unverified(slices.DeleteFunc(list, t.inPool)), refill).wait(ctx)
}
