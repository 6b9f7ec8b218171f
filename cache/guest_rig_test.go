package cache

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/blocktrace"
	"github.com/isergate/isergate/internal/meter"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const (
	guestRegion = 4 << 20                // a guest's disk has data in each region of this size that it reads from
	commandTime = 100 * time.Microsecond // of a cached read
)

// linkedBucket is a node's view of a bucket that is roundTrip away. Its downloads share one link.
type linkedBucket struct {
	objectstore.Bucket
	link                   guestLink
	gets, listRequests     atomic.Int64
	downloaded             atomic.Int64 // bytes
	hidesLists, failsLists atomic.Bool
	lastCharge             atomic.Value // of a ranged GET

	mu       sync.Mutex
	linkFree time.Time
	rng      rand.PCG
}

// guestLink describes the way to the bucket.
type guestLink struct {
	mbits  int
	jitter time.Duration // the mean of an exponentially distributed delay that is added to each request
}

func (b *linkedBucket) latency() time.Duration {
	b.mu.Lock()
	defer b.mu.Unlock()
	return roundTrip + time.Duration(rand.New(&b.rng).ExpFloat64()*float64(b.link.jitter))
}

func isWorkingSet(key string) bool { return strings.Contains(key, "working-sets/") }

func (b *linkedBucket) transfer(ctx context.Context, key string, bytes int) error {
	if isWorkingSet(key) {
		b.listRequests.Add(1)
	}
	b.downloaded.Add(int64(bytes))
	err := backoff.Sleep(ctx, b.latency())
	for ; bytes > 0 && err == nil; bytes -= 64 << 10 {
		b.mu.Lock()
		wait := max(time.Until(b.linkFree), 0) + time.Duration(min(bytes, 64<<10)*8000/b.link.mbits)
		b.linkFree = time.Now().Add(wait)
		b.mu.Unlock()
		err = backoff.Sleep(ctx, wait)
	}
	if refused := b.failsLists.Load() && isWorkingSet(key); refused || err != nil {
		return errors.Join(objectstore.ErrTransient, err)
	}
	return nil
}

func (b *linkedBucket) GetRange(ctx context.Context, key string, off int64, into []byte) (int, error) {
	b.gets.Add(1)
	b.lastCharge.Store(meter.ChargeOf(ctx))
	n, err := b.Bucket.GetRange(ctx, key, off, into)
	return n, errors.Join(err, b.transfer(ctx, key, n))
}

func (b *linkedBucket) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	b.gets.Add(1)
	body, err := b.Bucket.Get(ctx, key, limit)
	return body, errors.Join(err, b.transfer(ctx, key, len(body)))
}

func (b *linkedBucket) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	if err := b.transfer(ctx, prefix, 0); err != nil || b.hidesLists.Load() && isWorkingSet(prefix) {
		return nil, err
	}
	return b.Bucket.List(ctx, prefix, after, limit)
}

// guestData fills b with the content of every guest's disk at off. It compresses to about half.
func guestData(b []byte, off int64) {
	clear(b)
	var rng rand.PCG
	for at := 0; at < len(b); at += sectorBytes {
		rng.Seed(uint64(off)+uint64(at), 1)
		for i := 0; i < sectorBytes/2; i += 8 {
			binary.LittleEndian.PutUint64(b[at+i:], rng.Uint64())
		}
	}
}

func recorded(t *testing.T, name string) blocktrace.Trace {
	trace, err := blocktrace.Recorded(name)
	succeed(t, err)
	return trace
}

// guestSite is a bucket with guests' disks, which are compressed and encrypted. It needs simulated time.
type guestSite struct {
	t      *testing.T
	bucket *objectstore.Mem
	prices Prices
	link   guestLink // of new nodes
	memory int64     // for the frames of a small cache, beside which the default would be a second one
}

func newGuestSite(t *testing.T) *guestSite {
	return &guestSite{t, objectstore.NewMem(), Prices{0.023, 0.005, 0.0004, 0.09}, guestLink{mbits: 1000}, 32 << 20}
}

// guestNode is an engine with the default settings for reads.
type guestNode struct {
	*Engine
	t       *testing.T
	bucket  *linkedBucket
	limited objectstore.Bucket
	metrics *prometheus.Registry
	stop    func()
}

// node starts a node with an empty cache. A size of 0 is the default.
func (s *guestSite) node(cacheBytes int64) *guestNode {
	n := &guestNode{t: s.t, bucket: &linkedBucket{Bucket: s.bucket, link: s.link}, metrics: prometheus.NewRegistry()}
	n.limited = objectstore.WithLimit(n.bucket, 32)
	var memory int64
	if cacheBytes > 0 && cacheBytes <= 256<<20 {
		memory = s.memory
	}
	var err error
	n.Engine, err = Open(s.t.Context(), Options{
		Dir: "/cache", FS: vfs.NewMem(), HomeStore: homemap.NewMem(), Node: uuid.New(), Registerer: n.metrics, Logger: slog.New(slog.DiscardHandler),
		SegmentBytes: 4 << 20, JournalBytes: 32 << 20, DirtyBudget: 24 << 20, ReadCacheBytes: cacheBytes, FormatLevel: formatLevel8,
		ReadCacheMemoryBytes: memory, MasterKeys: volumelog.NewKeyRing(volumelog.MasterKey{1}),
		Collection: CollectionOptions{Manual: true, Prices: func(objectstore.Bucket) Prices { return s.prices }},
	})
	succeed(s.t, err)
	n.stop = sync.OnceFunc(func() {
		succeed(s.t, n.Close(context.Background()))
		n.Engine, n.metrics = nil, nil // frees the cache's disk
	})
	s.t.Cleanup(n.stop)
	return n
}

// disk stores a disk with data for a trace. It then overwrites a share of the data in scattered pages.
func (s *guestSite) disk(trace blocktrace.Trace, aged float64) uuid.UUID {
	n := s.node(-1)
	defer n.stop()
	return n.create(trace, aged).ID()
}

func (n *guestNode) create(trace blocktrace.Trace, aged float64) *Volume {
	const page = 8 << 10
	regions, rng := trace.Regions(guestRegion), rand.New(rand.NewPCG(1, 1))
	v := create(n.t, n.Engine, VolumeConfig{
		ID: uuid.New(), Name: "guest", SizeBytes: regions[len(regions)-1] + guestRegion, BlockSize: 512,
		Policy: DefaultPolicy, Bucket: n.limited, Compress: true, Encrypt: true,
	})
	write := func(off, bytes int64) {
		l, err := v.Reserve(n.t.Context(), off, bytes)
		succeed(n.t, err)
		for _, b := range l.Buffers() {
			guestData(b, off)
			off += int64(len(b))
		}
		succeed(n.t, l.Commit(n.t.Context(), false))
	}
	for _, region := range regions {
		for off := region; off < region+guestRegion; off += 512 << 10 {
			write(off, 512<<10)
		}
	}
	for i := range int(aged * float64(len(regions)) * guestRegion / page) {
		if i%128 == 0 {
			succeed(n.t, v.Wait(n.t.Context(), Object))
		}
		write(regions[rng.IntN(len(regions))]+rng.Int64N(guestRegion/page)*page, page)
	}
	succeed(n.t, v.Wait(n.t.Context(), Object))
	_, err := v.Collect(n.t.Context(), CollectOptions{Defragment: DefragmentNothing}) // after a checkpoint, a restore reads no frame tables
	succeed(n.t, err)
	return v
}

func (n *guestNode) restore(id uuid.UUID) *Volume {
	v, _, err := n.Restore(n.t.Context(), VolumeConfig{ID: id, Bucket: n.limited})
	succeed(n.t, err)
	return v
}

// fetched returns the bytes of volume data that the node has downloaded, before compression.
func (n *guestNode) fetched() int64 {
	families, err := n.metrics.Gather()
	succeed(n.t, err)
	for _, f := range families {
		if f.GetName() == "isergate_readcache_misses_total" {
			return int64(f.Metric[0].GetCounter().GetValue()) * volumelog.FramePayload
		}
	}
	panic("the metric is missing")
}

// played is the cost of a trace.
type played struct {
	blocktrace.Result
	gets, read, missed, fetched int64
}

func (p played) String() string {
	return fmt.Sprintf("%d waits, %d GETs, %d MiB read, %d missed, %d fetched (%.2f per byte), %.1f s",
		p.Waits, p.gets, p.read>>20, p.missed>>20, p.fetched>>20, float64(p.fetched)/float64(p.read), p.Elapsed.Seconds())
}

// play replays a trace and checks every byte.
func (n *guestNode) play(v *Volume, trace blocktrace.Trace) played {
	gets, missed, fetched := n.bucket.gets.Load(), v.CacheStatus().MissBytes, n.fetched()
	res, err := trace.Replay(func(off, length int64) error {
		time.Sleep(commandTime)
		b, err := v.Read(n.t.Context(), off, length)
		if err != nil {
			return err
		}
		defer b.Release()
		var want [sectorBytes]byte
		for _, got := range b.Buffers() {
			for ; len(got) > 0; got, off = got[sectorBytes:], off+sectorBytes {
				if guestData(want[:], off); !bytes.HasPrefix(got, want[:]) {
					return fmt.Errorf("wrong data at byte %d", off)
				}
			}
		}
		return nil
	})
	succeed(n.t, err)
	time.Sleep(2 * time.Second) // speculative fetches end
	return played{res, n.bucket.gets.Load() - gets, trace.Bytes(), v.CacheStatus().MissBytes - missed, n.fetched() - fetched}
}
