package tier

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"os"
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
)

// A largeCache is a full cache without its data: sparse files, and indexes in the released formats.
// Its volumes share it equally.
type largeCache struct {
	largeShape
	tb      testing.TB
	node    *Node
	journal largeJournal
	tiers   map[uuid.UUID]*Tier
	lookups int // of volumes, by the cleaner
	buffer  []byte
}

type largeShape struct {
	fs                        vfs.FS
	dir                       string
	written, fetched          int64 // bytes in the pool and in lines
	segmentBytes, extentBytes int64
}

const (
	largeVolumes = 4
	fetchedFrom  = 1 << 28 // the first line, above all written data
	sealedLine   = 65 << 10
)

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

// roomy hides how small the real file system is.
type roomy struct{ vfs.FS }

func (roomy) Free(string) (int64, error) { return 1 << 50, nil }

func (s *largeShape) files() int64   { return s.written / s.segmentBytes }
func (s *largeShape) slots() int64   { return s.fetched / sealedLine / 64 * 64 }
func (s *largeShape) perFile() int64 { return s.segmentBytes/s.extentBytes - 1 }

// extentAt returns extent i of a file. Neighbours in a file are far apart in their volume.
func (s *largeShape) extentAt(file, i int64) extent.Extent {
	sectors, perVolume := s.extentBytes/extent.SectorSize, s.files()/largeVolumes+1
	return extent.Extent{
		Kind: extent.Data, Start: uint64((i*perVolume + file/largeVolumes) * sectors), Sectors: uint64(sectors), LSN: uint64(file + 1),
		Loc: extent.Location{Ref: uint64(file + 1), Sector: uint32(16 + i*sectors)},
	}
}

func (s *largeShape) create(tb testing.TB, name string, size int64, content []byte) {
	f, err := s.fs.OpenFile(s.dir+name, os.O_RDWR|os.O_CREATE, 0o600)
	succeed(tb, err)
	succeed(tb, f.Truncate(size))
	_, err = f.WriteAt(content, 0)
	succeed(tb, err)
	succeed(tb, f.Close())
}

// build writes the files. The journal's incarnation is the nil UUID.
func (s *largeShape) build(tb testing.TB) {
	le := binary.LittleEndian
	succeed(tb, s.fs.MkdirAll(s.dir+"/journal", 0o700))
	var log, index []byte
	for file := range s.files() {
		name, id := fmt.Sprintf("/journal/cached-00000000-%016x", file+1), largeVolume(file)
		s.create(tb, name, s.segmentBytes, nil)
		s.create(tb, name+".seals", s.segmentBytes>>10, nil)
		frame := append(append(make([]byte, 20), 1), id[:]...)
		for i := range s.perFile() {
			x := s.extentAt(file, i)
			for _, field := range [...]uint64{5, x.Start, x.Sectors, x.LSN, x.Loc.Ref, uint64(x.Loc.Sector), 0} {
				frame = binary.AppendUvarint(frame, field)
			}
		}
		le.PutUint64(frame[8:], 1)
		le.PutUint32(frame[16:], uint32(len(frame)-20))
		le.PutUint64(frame, xxh3.HashSeed(frame[8:], xxh3.HashString("isergate recent 1"+uuid.Nil.String())))
		log = append(log, frame...)
	}
	for first := int64(0); first < s.slots(); first += 31 {
		var sector [512]byte
		for slot := first; slot < min(first+31, s.slots()); slot++ {
			entry, id := sector[(slot-first)*16:], largeVolume(slot)
			le.PutUint64(entry, xxh3.Hash(id[:]))
			le.PutUint32(entry[8:], uint32(fetchedFrom+slot/largeVolumes))
			entry[12], entry[13], entry[14] = 255, 255, byte(slot/largeVolumes%2) // half are hot
		}
		copy(sector[496:], "ISERGRC2")
		le.PutUint64(sector[504:], xxh3.Hash(sector[:504])+uint64(first)+1)
		index = append(index, sector[:]...)
	}
	s.create(tb, "/readcache", s.slots()*sealedLine, nil)
	s.create(tb, "/readcache.index", 0, index)
	s.create(tb, "/readcache.recent0", 0, log)
}

// open starts no cleaner, so that the caller can run and measure its steps.
func (s *largeShape) open(tb testing.TB) *largeCache {
	c := &largeCache{largeShape: *s, tb: tb, tiers: map[uuid.UUID]*Tier{}, buffer: vfs.AlignedBytes(4096)}
	c.journal.head.Store(uint64(s.files()) + 3)
	size := s.written + s.fetched
	var err error
	c.node, err = load(Options{
		FS: roomy{s.fs}, Path: s.dir + "/readcache", DiskBytes: size, MemoryBytes: max(size/512, 16<<20), Logger: slog.New(slog.DiscardHandler),
		Journal: &c.journal, JournalDir: s.dir + "/journal", SegmentBytes: s.segmentBytes, FormatLevel: func() int { return setLevel },
		Volume: func(id uuid.UUID) *Tier {
			c.lookups++
			return c.tiers[id]
		},
	})
	succeed(tb, err)
	tb.Cleanup(func() { succeed(tb, c.node.Close()) })
	for n := range int64(largeVolumes) {
		env := &work.Env{Node: new(work.Node), ID: largeVolume(n), Ctx: tb.Context(), Size: new(atomic.Int64), Down: new(atomic.Pointer[work.Outage])}
		c.tiers[env.ID] = New(env, idleHost{}, nil, c.node, c.node.NewFetcher())
	}
	if used := c.node.Usage().Used; used < size/8*7 {
		tb.Fatalf("the cache has loaded %d of %d bytes", used, size)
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
	t.creditAt(int64(x.Start) * extent.SectorSize)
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
func threadTime() time.Duration {
	var t unix.Timespec
	_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t) // cannot fail with a valid clock
	return time.Duration(t.Nano())
}
