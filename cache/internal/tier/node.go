package tier

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache/internal/pool"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
)

// Journal is implemented by journal.Blocks.
type Journal interface {
	pool.Journal
	NextReused() uint64
}

// Options configures a Node. Sizes are bytes.
type Options struct {
	FS                     vfs.FS
	Path                   string // of the cache's file
	DiskBytes, MemoryBytes int64
	HotBytes               int64 // lowers the part of MemoryBytes for hot blocks, unless it is 0
	PoolBytes              int64 // the result of Trim
	BucketRequests         int   // that each bucket runs at a time
	OnDiskFailure          func(error)
	OnTruncation           func(error)
	Files                  *work.Files // takes the failed writes that do not end the use of the disk
	Registerer             prometheus.Registerer
	Logger                 *slog.Logger

	// Keep needs these.
	Journal      Journal
	JournalDir   string    // of its segments
	Incarnation  uuid.UUID // of the journal
	SegmentBytes int64
	FormatLevel  func() int
	Volume       func(uuid.UUID) *Tier // returns nil unless the volume is open
}

// sharesDirectory reports whether the journal's disk is known to be the cache's.
func (o *Options) sharesDirectory() bool { return filepath.Dir(o.Path) == filepath.Dir(o.JournalDir) }

// Trim cuts the files of a closed cache to DiskBytes, and further if their file system is nearly full.
// It needs only the options that name them. Call it before opening anything that needs free space.
func Trim(opt Options) (poolBytes int64, _ error) {
	var room int64
	if info, err := opt.FS.Stat(opt.Path); err == nil && opt.sharesDirectory() {
		room = opt.DiskBytes - info.Size
	}
	if room > 0 { // the cleaner may have been a little behind
		room += maxSpares * opt.SegmentBytes
	}
	poolBytes, err := pool.Trim(opt.FS, opt.JournalDir, opt.SegmentBytes, room, poolKeepsFree/5*4)
	return poolBytes, errors.Join(err, readcache.TrimDisk(opt.FS, opt.Path, opt.DiskBytes))
}

// Node is the read cache that all volumes of an engine share. Safe for concurrent use.
type Node struct {
	Memory *readcache.Cache // of hot blocks and fetched frames

	opt      Options
	disk     *readcache.Disk
	pinning  sync.Mutex // makes checking and reserving pinned space one step
	streams  streamCount
	fetchers atomic.Uint32 // how many were made
	starts   atomic.Int64  // calls of loadStart in progress

	pool    *pool.Index
	loader  loader
	cleaner cleaner
	moving  chan struct{}   // a slot for each step of a move
	ctx     context.Context // ends at Close
	stop    context.CancelFunc

	diskRefused  atomic.Bool // the last fetch did not reach the disk
	buffers      buffers
	skippedLines atomic.Int64
	lastSkip     atomic.Pointer[time.Time]

	mu      sync.Mutex // guards closed
	closed  bool
	running sync.WaitGroup
}

// Open opens the cache, and loads large indexes in the background. It works from memory alone if its disk fails.
func Open(opt Options) (*Node, error) {
	n, err := load(opt)
	if err == nil && opt.Journal != nil {
		n.spawn(n.cleanLoop)
		n.spawn(n.locatorLoop)
	}
	return n, err
}

// load is Open without the cleaner.
func load(opt Options) (*Node, error) {
	opt.Files = cmp.Or(opt.Files, new(work.Files))
	n := &Node{opt: opt, moving: make(chan struct{}, moveSteps)}
	n.cleaner.wake, n.cleaner.idle = make(chan struct{}, 1), make(chan struct{})
	memory, err := readcache.Open(readcache.Options{
		MemoryBytes: opt.MemoryBytes, Registerer: opt.Registerer, Logger: opt.Logger, OnMediaFailure: opt.OnDiskFailure,
		OnTruncation: opt.OnTruncation, OnGrowth: n.cleaner.signal, OnFull: opt.Files.Note,
	})
	if err != nil {
		return nil, err
	}
	if opt.HotBytes != 0 {
		memory.LimitBlocks(opt.HotBytes)
	}
	if _, err := opt.FS.Stat(opt.Path); errors.Is(err, fs.ErrNotExist) || opt.DiskBytes <= 0 {
		pool.Delete(opt.FS, opt.Path) // deleting the file empties the whole cache
	}
	disk, linesSearchable, linesLoaded := memory.StartDisk(opt.FS, opt.Path, opt.DiskBytes)
	n.Memory, n.disk = memory, disk
	n.pool = pool.New(pool.Options{
		FS: opt.FS, Path: opt.Path, MemoryBytes: opt.MemoryBytes / 2, Logger: opt.Logger, OnWriteFailure: opt.Files.Note,
		Journal: opt.Journal, Dir: opt.JournalDir, Incarnation: opt.Incarnation, SegmentBytes: opt.SegmentBytes, OnLoaded: n.outdateLines,
	})
	n.ctx, n.stop = context.WithCancel(context.Background())
	n.beginLoading(linesSearchable, linesLoaded)
	return n, nil
}

// Pool returns the index of the data in segments, which implements journal.Pool.
func (n *Node) Pool() *pool.Index { return n.pool }

// Close waits for background work. The contexts of all volumes must have ended.
func (n *Node) Close() error {
	n.mu.Lock()
	n.closed = true
	n.mu.Unlock()
	n.stop()
	n.running.Wait()
	n.pool.Close()
	return n.Memory.Close()
}

// spawn runs f in the background, unless the node is closed. f must end with its volume's context.
func (n *Node) spawn(f func()) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if !n.closed {
		n.running.Go(f)
	}
	return !n.closed
}

// Usage describes the disk space. It includes the pool's files, and what its hot lines will take when they move.
func (n *Node) Usage() readcache.DiskUsage {
	usage := n.disk.Usage()
	usage.Used = min(usage.Used+n.pool.FileBytes(), usage.Capacity)
	warm := n.pool.AllWarmBytes()
	usage.Hot = min(usage.Hot+max(n.pool.AllHotBytes()-warm, 0), usage.Capacity)
	usage.Warm = min(usage.Warm+warm, usage.Capacity-usage.Hot)
	return usage
}

// warmRoom returns the space for warming, without what the pool's hot lines would take from it again.
func (n *Node) warmRoom() int64 { return max(n.disk.WarmRoom()-n.pool.AllHotBytes(), 0) }

// ModelMisses returns what other sizes of the disk would have missed.
func (n *Node) ModelMisses() readcache.ModelMisses { return n.disk.ModelMisses() }

// diskTakesReadAhead reports whether fetched data is as safe on the disk as in memory until it is read.
func (n *Node) diskTakesReadAhead() bool {
	usage := n.disk.Usage()
	return usage.Capacity-usage.Pinned >= n.opt.MemoryBytes && !n.diskRefused.Load() && isClosed(n.loader.readable)
}

// settle waits for the disk's queue, unless its writer has yet to begin.
func (n *Node) settle(ctx context.Context) {
	if isClosed(n.loader.readable) {
		n.disk.Wait(ctx)
	}
}

// Forget frees the space of a volume that is closed for good.
func (n *Node) Forget(ctx context.Context, id uuid.UUID) {
	n.Memory.DropVolume(id)
	n.pool.Drop(id)
	n.settle(ctx)
	n.pinning.Lock()
	defer n.pinning.Unlock()
	n.disk.Volume(id).Pin(0)
	n.disk.Volume(id).Drop()
}
