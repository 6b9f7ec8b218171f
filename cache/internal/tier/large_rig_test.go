package tier

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/zeebo/xxh3"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/readcache"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/sparsecache"
)

// A largeCache is a full cache without its data.
type largeCache struct {
	largeShape
	tb      testing.TB
	node    *Node
	journal largeJournal
	tiers   map[uuid.UUID]*Tier
	lookups int // of volumes, by the cleaner
	buffer  []byte
	close   func()
}

type largeShape struct {
	fs                        vfs.FS
	dir                       string
	written, fetched          int64 // bytes in the pool and in lines
	segmentBytes, extentBytes int64
	level                     int // of the formats; 0 for the last one without locators
}

const largeVolumes = 4

func largeVolume(n int64) uuid.UUID { return uuid.UUID{1, byte(n % largeVolumes)} }

func succeed(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// largeJournal holds one segment. Its checksum is whatever the next read needs to match a seal of zeros.
type largeJournal struct {
	Journal
	head atomic.Uint64
	sum  atomic.Uint32
}

func (j *largeJournal) Holds(generation uint64) bool  { return generation == j.head.Load() }
func (j *largeJournal) Expiring() uint64              { return j.head.Load() }
func (j *largeJournal) Head() (uint64, int64)         { return j.head.Load(), 1 << 20 }
func (j *largeJournal) Sum([]byte) uint32             { return j.sum.Load() }
func (*largeJournal) Direct() bool                    { return false }
func (*largeJournal) Prefetch(uint64, uint32, uint32) {}

func (*largeJournal) Sums(out []uint32, _ uint64, _, n uint32) []uint32 {
	return append(out, make([]uint32, n)...)
}

func (s *largeShape) sparse() *sparsecache.Cache {
	return &sparsecache.Cache{
		Volumes: []uuid.UUID{largeVolume(0), largeVolume(1), largeVolume(2), largeVolume(3)}, FirstFile: 1,
		Written: s.written, Fetched: s.fetched, SegmentBytes: s.segmentBytes, ExtentBytes: s.extentBytes,
	}
}

func (s *largeShape) files() int64   { return s.sparse().Files() }
func (s *largeShape) perFile() int64 { return s.sparse().PerFile() }

func (s *largeShape) extentAt(file, i int64) extent.Extent {
	x := s.sparse().ExtentAt(file, i)
	return extent.Extent{Kind: extent.Data, Start: x.Start, Sectors: x.Sectors, LSN: x.LSN, Loc: extent.Location{Ref: x.File, Sector: uint32(x.Sector)}}
}

// build writes the files. The journal's incarnation is the nil UUID.
func (s *largeShape) build(tb testing.TB) {
	succeed(tb, s.fs.MkdirAll(s.dir+"/journal", 0o700))
	succeed(tb, s.sparse().Build(func(name string, size int64, content []byte) error {
		f, err := s.fs.OpenFile(s.dir+"/"+name, os.O_RDWR|os.O_CREATE, 0o600)
		if err != nil {
			return err
		}
		_, err = f.WriteAt(content, 0)
		return errors.Join(err, f.Truncate(max(size, int64(len(content)))), f.Close())
	}))
}

// addLocators gives a closed cache locators that are due, as if it had stopped just before renewing them.
func (s *largeShape) addLocators(tb testing.TB) {
	c := s.open(tb)
	succeed(tb, c.node.SaveLocators(tb.Context()))
	index, x := c.node.pool, s.extentAt(0, 0)
	x.Sectors, x.Loc.Ref = 8, c.journal.head.Load()
	for index.SetAdopting(true); !index.LocatorDue(); index.Settle(tb.Context()) {
		for i := range uint64(1000) {
			x.Start, x.LSN = 1<<35+i*8, x.LSN+1
			index.Add(largeVolume(0), x, 1)
		}
	}
	c.close()
	f, err := s.fs.OpenFile(s.dir+"/readcache.locator", os.O_RDWR, 0)
	succeed(tb, err)
	tail := make([]byte, max(s.fetched/lineBytes/128, 1<<14)*12)
	_, _ = rand.NewChaCha8([32]byte{}).Read(tail) // never fails
	size, err := f.Size()
	succeed(tb, err)
	_, err = f.WriteAt(tail, size)
	succeed(tb, errors.Join(err, f.Close()))
}

// firstReads waits as a host's read does after a start, and then does a hit and a miss.
func (c *largeCache) firstReads() {
	succeed(c.tb, c.tiers[largeVolume(0)].AwaitSearchable(c.tb.Context()))
	c.hit(c.files() - 1)
	c.miss(1)
}

// open returns a cache that is loaded.
func (s *largeShape) open(tb testing.TB) *largeCache {
	c := s.start(tb)
	c.awaitLoaded()
	return c
}

func (c *largeCache) awaitLoaded() {
	<-c.node.loader.done
	if size, used := c.written+c.fetched, c.node.Usage().Used; used < size/8*7 {
		c.tb.Fatalf("the cache has loaded %d of %d bytes", used, size)
	}
}

// start runs no cleaner, so that the caller can run and measure its steps.
func (s *largeShape) start(tb testing.TB) *largeCache {
	c := &largeCache{largeShape: *s, tb: tb, tiers: map[uuid.UUID]*Tier{}, buffer: vfs.AlignedBytes(4096)}
	c.journal.head.Store(uint64(s.files()) + 3)
	size := s.written + s.fetched
	var err error
	opt := Options{
		FS: s.fs, Path: s.dir + "/readcache", DiskBytes: size, MemoryBytes: max(size/512, 16<<20), Logger: slog.New(slog.DiscardHandler),
		Journal: &c.journal, JournalDir: s.dir + "/journal", SegmentBytes: s.segmentBytes, FormatLevel: func() int { return cmp.Or(s.level, locatorLevel-1) },
		Volume: func(id uuid.UUID) *Tier {
			c.lookups++
			return c.tiers[id]
		},
	}
	opt.PoolBytes, err = Trim(opt)
	succeed(tb, err)
	c.node, err = load(opt)
	succeed(tb, err)
	c.close = sync.OnceFunc(func() { succeed(tb, c.node.Close()) })
	tb.Cleanup(c.close)
	for n := range int64(largeVolumes) {
		env := &work.Env{Node: new(work.Node), ID: largeVolume(n), Ctx: tb.Context(), Size: new(atomic.Int64), Down: new(atomic.Pointer[work.Outage])}
		c.tiers[env.ID] = New(env, idleHost{}, nil, c.node, c.node.NewFetcher())
	}
	return c
}

// idleHost is a volume in a bucket with free downloads.
type idleHost struct{ Host }

func (idleHost) FreeDownloads() bool { return true }

// miss does the cache's part of a read that finds nothing.
func (c *largeCache) miss(n int64) {
	t, x := c.tiers[largeVolume(n)], extent.Extent{Kind: extent.Data, Start: 1<<36 + uint64(n)<<10, Sectors: 8, LSN: 1}
	t.fromDiskOrPool(context.Background(), []extent.Extent{x}, []readcache.Piece{{Sector: x.Start, Version: 1, Data: c.buffer}}, peeking)
	t.budgetAt(int64(x.Start) * extent.SectorSize)
}

// hit reads a block of a file of the pool.
func (c *largeCache) hit(file int64) {
	id, x := largeVolume(file), c.extentAt(file, 0)
	identity := binary.LittleEndian.AppendUint64(binary.LittleEndian.AppendUint64(id[:], x.Start-uint64(x.Loc.Sector)), 1)
	c.journal.sum.Store(uint32(xxh3.Hash(identity)))
	pieces := []readcache.Piece{{Sector: x.Start, Version: 1, Data: c.buffer}}
	c.node.pool.Read(context.Background(), id, []extent.Extent{x.Part(x.Start, 8)}, pieces, false, nil)
	if !pieces[0].Found {
		c.tb.Errorf("file %d: a miss", file)
	}
}

// status asks for all that metrics, health and the cost report use.
func (c *largeCache) status() {
	c.node.Usage()
	c.node.ModelMisses()
	for _, t := range c.tiers {
		t.Status()
		t.HotBytes()
	}
}

// writeSegment uploads a segment of new data, has the cleaner provide a spare, and hands the segment over.
func (c *largeCache) writeSegment() {
	index, generation := c.node.pool, c.journal.head.Load()
	for i := range c.perFile() {
		x := c.extentAt(0, i)
		x.Start, x.Loc.Ref = 1<<35+uint64(int64(generation)*c.perFile()+i)*x.Sectors, generation
		index.SetAdopting(true)
		if !index.Add(largeVolume(0), x, 1) {
			c.tb.Fatal("the index has refused an extent")
		}
	}
	index.Settle(context.Background())
	for c.node.cleanStep() {
	}
	index.Exchange(generation, func(spare, kept string) bool { return c.fs.Rename(spare, kept) == nil })
	c.journal.head.Add(1)
}

// threadTime returns the CPU time of the caller's thread, to which it must be locked.
func threadTime() time.Duration { return cpuTime(unix.CLOCK_THREAD_CPUTIME_ID) }

func processTime() time.Duration { return cpuTime(unix.CLOCK_PROCESS_CPUTIME_ID) }

func cpuTime(clock int32) time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(clock, &t) // cannot fail with a valid clock
	return time.Duration(t.Nano())
}
