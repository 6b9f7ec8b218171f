// Package parttest runs the parts of a volume without an engine or a journal, for their tests.
package parttest

import (
	"bytes"
	"cmp"
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/extent"
	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/internal/destage"
	"github.com/isergate/isergate/cache/internal/home"
	"github.com/isergate/isergate/cache/internal/integrity"
	"github.com/isergate/isergate/cache/internal/tier"
	"github.com/isergate/isergate/cache/internal/work"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/fair"
	"github.com/isergate/isergate/internal/jobs"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Config configures a Volume. A zero value means the default.
type Config struct {
	Bytes             int64              // of the volume; default 4 MiB
	ObjectBytes       int64              // default 64 KiB
	CacheBytes        int64              // on the cache's disk; default none
	CheckpointObjects int                // default 1000
	Scrub             time.Duration      // interval and read period; default none
	Bucket            objectstore.Bucket // default: a new one in memory
	Disk              vfs.FS             // likewise
}

// Volume is the home, tier, destager and checker of one standalone volume, at format level 4. Its
// writes are kept in memory.
type Volume struct {
	Env       work.Env
	Home      *home.Home
	Tier      *tier.Tier
	Destage   *destage.Destager
	Integrity *integrity.Checker
	Term      *jobs.Term
	Image     []byte      // what the volume should hold
	Backlog   atomic.Bool // whether writers count as short of room

	t        testing.TB
	noise    *rand.ChaCha8
	identity volumelog.Identity

	mu       sync.Mutex // guards the rest
	last     uint64     // LSN
	payloads map[uint64][]byte
	dirty    *extent.Map
	events   []string
	applied  func(*home.Object)
}

// New starts a volume, which ends with the test.
func New(t testing.TB, c Config) *Volume {
	t.Helper()
	c.Bytes, c.ObjectBytes = cmp.Or(c.Bytes, 4<<20), cmp.Or(c.ObjectBytes, 64<<10)
	if c.Bucket == nil {
		c.Bucket = objectstore.NewMem()
	}
	v := &Volume{t: t, Image: make([]byte, c.Bytes), noise: rand.NewChaCha8([32]byte{}), payloads: map[uint64][]byte{}, dirty: extent.NewMap()}
	v.identity = volumelog.NewIdentity(uuid.UUID{1})
	ctx, cancel := context.WithCancel(context.Background())
	v.Term = new(jobs.Scheduler).Begin(ctx, jobs.Subject{})
	v.Env = work.Env{
		Node: &work.Node{Pacer: fair.NewPacer(nil), MaxObjectBytes: c.ObjectBytes, CommandWait: 10 * time.Second},
		ID:   uuid.UUID{1, 6: 0x40, 8: 0x80}, Ctx: ctx, Log: slog.New(slog.DiscardHandler), Event: v.event, Jobs: v.Term,
		Size: new(atomic.Int64), Down: new(atomic.Pointer[work.Outage]),
	}
	v.Env.FormatLevel.Store(4)
	v.Env.Size.Store(c.Bytes)

	h, disk := host{v}, c.Disk
	if disk == nil {
		disk = vfs.NewMem()
	}
	options := &home.Options{
		Store: homemap.NewMem(), Pages: homemap.NewPageCache(homemap.CacheOptions{Bytes: 8 << 20}),
		Tables: volumelog.NewTableCache(1 << 20), CheckpointObjects: cmp.Or(c.CheckpointObjects, 1000), PrivateExtents: 1 << 14,
	}
	v.Must(options.OpenLayers(disk, "/layers", 1<<20, func(int64) error { return nil }, v.Env.Log))
	v.Home = home.New(&v.Env, h, options, home.NewLink(), c.Bucket, volumelog.NewKeys(v.Env.ID, nil, false))
	v.Home.Describe("v", work.SectorBytes)
	v.Must(v.Home.Open())
	v.Must(v.Home.Clear(c.Bytes))
	cache, err := tier.Open(tier.Options{
		FS: disk, Path: "/readcache", DiskBytes: cmp.Or(c.CacheBytes, -1), MemoryBytes: 64 << 20, BucketRequests: 32, Logger: v.Env.Log,
	})
	v.Must(err)
	v.Tier = tier.New(&v.Env, h, v.Home, cache, cache.NewFetcher())
	uploads := destage.NewNode(destage.Options{MaxObjectAge: time.Second, Parallel: 4}, source{v})
	v.Destage = destage.New(&v.Env, h, v.Home, uploads, uploads.NewLanes(4, 0, 32), destage.Settings{Name: "v", Ack: "local", Flush: "local", OnUnmet: "block"})
	v.Integrity = integrity.New(&v.Env, h, v.Home, v.Destage, &integrity.Node{FS: disk, Dir: "/damage", ScrubInterval: c.Scrub, ScrubReadPeriod: c.Scrub})

	v.Home.Schedule(v.Term)
	v.Integrity.Schedule(v.Term)
	v.Destage.Prepare()
	var running sync.WaitGroup
	running.Go(func() { v.Destage.Run(ctx) })
	t.Cleanup(func() {
		cancel()
		running.Wait()
		v.Term.End()
		options.Layers.Close()
		v.Must(cache.Close())
	})
	return v
}

// Must ends the test unless err is nil.
func (v *Volume) Must(err error) {
	v.t.Helper()
	if err != nil {
		v.t.Fatal(err)
	}
}

// Write queues incompressible data, in records of at most one object.
func (v *Volume) Write(off, n int64) {
	for data := range slices.Chunk(v.Image[off:off+n], int(v.Env.MaxObjectBytes)) {
		_, _ = v.noise.Read(data) // never fails
		v.WriteData(off, data)
		off += int64(len(data))
	}
}

// WriteData queues one record.
func (v *Volume) WriteData(off int64, data []byte) {
	copy(v.Image[off:], data)
	v.add(journal.Record{Kind: journal.KindData, Offset: uint64(off), Length: uint64(len(data))}, slices.Clone(data), nil)
}

// Backlogged implements destage.Backlogger.
func (h host) Backlogged() bool { return h.Backlog.Load() }

// Note queues a note, and returns its LSN.
func (v *Volume) Note(e destage.Effect) uint64 {
	return v.add(journal.Record{Kind: journal.KindNote}, nil, &e)
}

func (v *Volume) add(rec journal.Record, payload []byte, e *destage.Effect) uint64 {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.last++
	rec.LSN, rec.Epoch, rec.Time, rec.PayloadBytes = v.last, 1, time.Now().UnixNano(), uint32(len(payload))
	r := destage.Record{Record: rec, Loc: journal.Location{Segment: v.last}, At: time.Now(), Effect: e}
	if r.IsWrite() {
		v.payloads[v.last] = payload
		v.dirty.Insert(destage.ExtentOf(&rec, r.Loc, work.SectorBytes))
	}
	v.Destage.Add([]destage.Record{r})
	return v.last
}

// AwaitUploads waits until all queued records are in the home map.
func (v *Volume) AwaitUploads(ctx context.Context) error {
	v.mu.Lock()
	last := v.last
	v.mu.Unlock()
	v.Destage.Urge(last)
	return v.AwaitObject(ctx, time.Hour, last)
}

// AwaitObject waits up to d until the home map has lsn.
func (v *Volume) AwaitObject(ctx context.Context, d time.Duration, lsn uint64) error {
	return work.Within(ctx, d, func(ctx context.Context) error {
		return v.Destage.Await(ctx, func() bool { return v.Home.At().LSN >= lsn })
	})
}

// Upload is AwaitUploads that must succeed.
func (v *Volume) Upload() {
	v.t.Helper()
	v.Must(v.AwaitUploads(v.t.Context()))
	v.Tier.AwaitFills(v.t.Context())
}

// Read reads uploaded data through the tier. Wrong data fails the test.
func (v *Volume) Read(off, n int64) error {
	v.t.Helper()
	return v.ReadFor(v.t.Context(), off, n)
}

// ReadFor is Read with a context.
func (v *Volume) ReadFor(ctx context.Context, off, n int64) error {
	v.t.Helper()
	list, err := v.Home.Lookup(uint64(off)/work.SectorBytes, uint64(n)/work.SectorBytes, nil)
	v.Must(err)
	got := make([]byte, n)
	var r tier.Request
	for i, x := range list {
		v.Tier.Add(&r, list[i:i+1], [][]byte{got[int64(x.Start*work.SectorBytes)-off:][:x.Sectors*work.SectorBytes]})
	}
	if !v.Tier.Start(ctx, &r, off, n) {
		if err := v.Tier.ReadBucket(ctx, &r); err != nil {
			return err
		}
	}
	if !bytes.Equal(got, v.Image[off:off+n]) {
		v.t.Errorf("wrong data in %d bytes at %d", n, off)
	}
	return nil
}

// KeyAt returns the key of the object that holds an uploaded byte.
func (v *Volume) KeyAt(off int64) string {
	list, err := v.Home.Lookup(uint64(off)/work.SectorBytes, 1, nil)
	v.Must(err)
	return v.Home.ObjectKey(home.ObjectOf(&list[0]))
}

// Events returns how many events of a kind there were.
func (v *Volume) Events(kind string) (n int) {
	v.mu.Lock()
	defer v.mu.Unlock()
	for _, k := range v.events {
		if k == kind {
			n++
		}
	}
	return n
}

func (v *Volume) event(_, kind, _ string) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.events = append(v.events, kind)
}

// OnApplied has f called whenever an object has entered the home map.
func (v *Volume) OnApplied(f func(*home.Object)) {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.applied = f
}

// Ownership returns the volume's only epoch and generation.
func (v *Volume) Ownership() volumelog.Term { return volumelog.Term{Epoch: 1, Generation: 1} }

// Snapshots returns the home map's table.
func (v *Volume) Snapshots() *volumelog.SnapshotTable { return v.Home.At().Snapshots }
