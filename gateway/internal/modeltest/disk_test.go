package modeltest

import (
	"bytes"
	"encoding/binary"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/internal/refsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore/volumelog"
)

const day = refsite.Day

// site is a world for long runs. Its buckets count and never fail, and its volumes are large.
type site struct {
	*world
	noise  []byte
	stamps uint32 // issued so far
}

// simulate runs play in simulated time, with encryption, at the newest format level. Collection and
// the scrub have the gateway's defaults. There is no read cache on disk, so compaction downloads.
func simulate(t *testing.T, tune func(*world), play func(*site)) {
	if testing.Short() {
		t.Skip("takes seconds")
	}
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	synctest.Test(t, func(t *testing.T) {
		first, _ := testtier.Seeds(t, 1, 1, 1)
		w := &world{t: t, rng: rand.New(rand.NewPCG(first, 1)), began: time.Now(), counts: map[string]int{}, blockSize: 4096, encrypt: true, sharesHeaders: true}
		w.store, w.mirrorPoll = &store{w: w}, 20*time.Minute
		w.level.Store(newestLevel)
		w.options = cache.Options{
			Dir: "/cache", SegmentBytes: 1 << 20, JournalBytes: 8 << 20, DirtyBudget: 4 << 20, ArenaBytes: 16 << 20, MapMemoryBytes: 16 << 20,
			ReadCacheBytes: -1, ReadCacheMemoryBytes: 4 << 20, MasterKeys: volumelog.NewKeyRing(w.masterKey),
			Scrub:      cache.ScrubOptions{Interval: refsite.ScrubEvery, ReadPeriod: refsite.DefaultReadPeriod},
			UnmetAfter: time.Hour, // it sets the period of a timer
		}
		tune(w)
		w.start(first, 500*day)
		s := &site{world: w, noise: make([]byte, 16<<20)}
		_, _ = rand.NewChaCha8([32]byte{}).Read(s.noise)
		play(s)
	})
}

// change gives a block the content that follows from a stamp.
type change struct{ block, stamp uint32 }

// disk is the model of a large volume: the list of its changes. A snapshot is a prefix of that.
type disk struct {
	*volume
	bucket  *meter
	changes []change
	kept    map[string]int // the length of each snapshot's prefix
}

func (d *disk) blocks() int { return int(d.config.SizeBytes / int64(d.config.BlockSize)) }

// imageAt returns the stamp of each block after n changes.
func (d *disk) imageAt(n int) []uint32 {
	image := make([]uint32, d.blocks())
	for _, c := range d.changes[:n] {
		image[c.block] = c.stamp
	}
	return image
}

func (s *site) newDisk(name string, size int64, bucket *meter, owner int) *disk {
	d := &disk{volume: s.newVolume(owner, image{}), bucket: bucket, kept: map[string]int{}}
	d.config.Name, d.config.SizeBytes, d.config.Bucket, d.config.Compress = name, size, bucket, true
	return d
}

// createDisk creates a volume in a bucket of its own.
func (s *site) createDisk(name string, size int64) *disk {
	d := s.newDisk(name, size, newMeter(name), 0)
	opened, err := s.nodes[0].Create(s.ctx, s.configAt(d.volume, 0))
	s.must("create", err)
	s.volumes = append(s.volumes, d.volume)
	s.adopt(d.volume, opened)
	return d
}

// appendContent appends the bytes of a block, which do not compress. Stamp 0 is zeros.
func (s *site) appendContent(b []byte, stamp uint32) []byte {
	if stamp == 0 {
		return append(b, make([]byte, s.blockSize)...)
	}
	noise := s.noise[int64(stamp)*4099%(int64(len(s.noise))-s.blockSize):]
	return append(binary.LittleEndian.AppendUint32(b, stamp), noise[:s.blockSize-4]...)
}

func (s *site) writeBlocks(d *disk, first, n int) {
	l, err := d.served().Reserve(s.ctx, int64(first)*s.blockSize, int64(n)*s.blockSize)
	s.must("write", err)
	block := first
	for _, b := range l.Buffers() {
		for filled := b[:0]; len(filled) < len(b); block++ {
			s.stamps++
			d.changes = append(d.changes, change{uint32(block), s.stamps})
			filled = s.appendContent(filled, s.stamps)
		}
	}
	s.must("write", l.Commit(s.ctx, false))
}

// fragment writes one block in every stride, in random order, so that each is an extent.
func (s *site) fragment(d *disk, stride int) {
	for _, i := range s.rng.Perm(d.blocks() / stride) {
		s.writeBlocks(d, i*stride, 1)
	}
	s.must("upload", d.served().Wait(s.ctx, cache.Object))
}

func (s *site) takeSnapshot(d *disk, name, schedule string) {
	_, err := d.served().CreateSnapshot(s.ctx, name, cache.SnapshotOptions{Schedule: schedule})
	s.must("snapshot", err)
	d.kept[name] = len(d.changes)
}

func (s *site) expire(d *disk, name string) {
	s.must("delete snapshot", d.served().DeleteSnapshot(s.ctx, name))
	delete(d.kept, name)
}

// pass lets time pass, and waits for the work that falls due at its end.
func (s *site) pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// checkBlocks compares the blocks from first on with their stamps.
func (s *site) checkBlocks(what string, v *cache.Volume, first int, stamps []uint32) {
	var want []byte
	for piece := range slices.Chunk(stamps, int(1<<20/s.blockSize)) {
		b, err := v.Read(s.ctx, int64(first)*s.blockSize, int64(len(piece))*s.blockSize)
		s.must("read of "+what, err)
		want = want[:0]
		for _, stamp := range piece {
			want = s.appendContent(want, stamp)
		}
		rest, equal := want, true
		for _, got := range b.Buffers() {
			equal, rest = equal && bytes.HasPrefix(rest, got), rest[len(got):]
		}
		if b.Release(); !equal || len(rest) > 0 {
			s.fatalf("%s differs from the model in blocks %d to %d", what, first, first+len(piece)-1)
		}
		first += len(piece)
	}
}

// checkSnapshot compares some blocks of a snapshot, which an engine reads from the bucket alone.
func (s *site) checkSnapshot(e *cache.Engine, bucket *meter, d *disk, name string, first, n int) {
	r, err := e.OpenSnapshotIsolated(s.ctx, bucket.shelf, d.config.ID, name)
	s.must("open snapshot "+name, err)
	defer r.Close()
	s.checkBlocks(d.config.Name+"@"+name, r.Volume(), first, d.imageAt(d.kept[name])[first:][:n])
}

func (d *disk) snapshotNames() []string { return slices.Sorted(maps.Keys(d.kept)) }
