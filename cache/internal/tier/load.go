package tier

import (
	"context"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
)

const (
	// openWait is how long Open waits for the indexes, so that a small cache starts complete.
	openWait = 50 * time.Millisecond
	// While the pool loads, it may exceed its space by this part of the cache.
	loadingExcess = 64
)

// loader has a channel for each stage of loading the indexes (T12). They are closed in this order.
type loader struct {
	// Hosts' reads need only these two, which are closed before readable, in any order.
	linesSearchable <-chan struct{}
	poolSearchable  chan struct{}

	listed   chan struct{} // the pool knows its files
	readable chan struct{} // what a lookup does not find is not cached
	done     chan struct{} // the pool is complete, or the node is closing
}

func (n *Node) beginLoading(linesSearchable, linesLoaded <-chan struct{}) {
	l := &n.loader
	*l = loader{linesSearchable, make(chan struct{}), make(chan struct{}), make(chan struct{}), make(chan struct{})}
	n.disk.SetShare(readcache.Share{Borrowed: n.opt.PoolBytes})
	n.cleaner.adopting.Store(n.opt.PoolBytes > 0)
	n.spawn(func() {
		began := time.Now()
		located := n.pool.OpenLocator()
		if located {
			close(l.poolSearchable)
		}
		n.pool.FindFiles()
		n.claim(poolSpace{files: n.pool.Files()}, 0)
		close(l.listed)
		n.pool.Scan()
		<-linesLoaded
		n.pool.Start()
		if !located {
			close(l.poolSearchable)
		}
		close(l.readable)
		n.pool.Replay(n.ctx)
		close(l.done)
		if took := time.Since(began); took > openWait && !n.pool.Loading() {
			n.opt.Logger.Info("read cache loaded", "took", took.Round(time.Millisecond))
		}
	})
	timer := time.NewTimer(openWait)
	defer timer.Stop()
	select {
	case <-l.done:
	case <-timer.C:
		n.cleaner.signal() // the journal may need a spare at once
	}
}

// outdateLines frees the lines under extents of the pool. The disk's index may have been saved before
// those ranges were overwritten.
func (n *Node) outdateLines(id uuid.UUID, list []extent.Extent) {
	v := n.disk.Volume(id)
	if v.ResidentBytes() == 0 {
		return
	}
	for i := range list {
		v.Outdate(list[i].Start, list[i].Sectors)
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

// awaitClosed does not ask for ctx.Done, which announces a wait, if the channels are closed.
func awaitClosed(ctx context.Context, all ...<-chan struct{}) error {
	for _, c := range all {
		if isClosed(c) {
			continue
		}
		select {
		case <-c:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
	return nil
}

// Searchable reports whether AwaitSearchable would return at once.
func (t *Tier) Searchable() bool {
	return isClosed(t.node.loader.linesSearchable) && isClosed(t.node.loader.poolSearchable)
}

// AwaitSearchable waits until a host's read can find cached data, after a start. It fails only if ctx ends.
func (t *Tier) AwaitSearchable(ctx context.Context) error {
	return awaitClosed(ctx, t.node.loader.linesSearchable, t.node.loader.poolSearchable)
}

// Readable reports whether AwaitReadable would return at once.
func (t *Tier) Readable() bool { return isClosed(t.node.loader.readable) }

// AwaitReadable waits until the indexes can tell what the cache has, after a start. It fails only if ctx ends.
func (t *Tier) AwaitReadable(ctx context.Context) error {
	return awaitClosed(ctx, t.node.loader.readable)
}

// awaitReadable is AwaitReadable for a caller that cannot fail. ctx is only told of the wait.
func (t *Tier) awaitReadable(ctx context.Context) {
	if !t.Readable() {
		vfs.WillWait(ctx)
		<-t.node.loader.readable
	}
}

// loadingStep takes the place of the cleaner's step while the pool loads. No file is known to be empty
// yet, so it can only make new spares. If it cannot do that, it holds up heavy writers (see overdue).
func (n *Node) loadingStep() bool {
	c := &n.cleaner
	select {
	case <-n.loader.listed:
	case <-n.ctx.Done():
		return false
	}
	space := n.measureSpace()
	adopting := space.allowed() >= minFiles && time.Since(c.failedAt) >= failurePause
	c.adopting.Store(adopting)
	n.pool.SetAdopting(adopting)
	if adopting && space.spares >= min(space.wantedSpares, minSpares) {
		return false
	}
	space.bySize += max(int(n.opt.DiskBytes/loadingExcess/n.opt.SegmentBytes), minSpares)
	switch {
	case adopting && space.files < space.allowed():
		n.noteWrite(n.pool.Grow(n.ctx.Done()))
		n.claim(poolSpace{files: n.pool.Files()}, 0)
		return true
	case !adopting:
		c.begin(&cleaning{n.opt.Journal.NextReused(), make(chan struct{})})
	}
	select {
	case <-n.loader.done:
	case <-n.ctx.Done():
	}
	return true
}
