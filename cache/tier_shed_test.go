package cache

import (
	"context"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/internal/workingset"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// Bytes a second.
const quietRate, busyRate = 2 << 20, 50 << 20

// pairRig is the owner of a volume and a replica, each with its own engine and disk.
type pairRig struct {
	t              *testing.T
	owner, replica *poolRig
	log            *ownersFollower
	rate           int64 // of the host's writes
	spared         int64 // bytes at the start that overwrite leaves alone
	outage         bool  // no upload succeeds
}

// ownersFollower learns of uploads from the owner, as the replicas of a cluster do.
type ownersFollower struct {
	releasing
	owner *Volume
}

func (f *ownersFollower) Headers(_ context.Context, from volumelog.Position) [][]byte {
	return f.owner.home.Headers(from, 1<<20)
}

// withPair runs a test on caches of so many segments, which the volume has filled to a percentage.
func withPair(t *testing.T, segmentBytes, segments, percent int64, test func(*testing.T, *pairRig)) {
	size := segmentBytes * segments * percent / 100 &^ (segmentBytes/4 - 1)
	tune := func(o *Options) {
		o.FormatLevel, o.SegmentBytes, o.ReadCacheBytes = 7, segmentBytes, segments*segmentBytes
		o.JournalBytes, o.DirtyBudget, o.ArenaBytes = max(4*segmentBytes, 8<<20), 8*segmentBytes, 4*segmentBytes
	}
	withPool(t, size, tune, func(t *testing.T, owner *poolRig) {
		lead := &releasing{alone: alone{epoch: 1}}
		owner.replicate(lead, &lead.alone)
		lead.r.Serve(1, 0)
		r := &poolRig{keepRig: &keepRig{tierRig: &tierRig{t: t, w: newWorld(), image: owner.image}}}
		r.w.bucket = owner.w.bucket
		r.tune = func(o *Options) {
			onDemand(o)
			tune(o)
			o.Node, o.FS = uuid.UUID{2}, vfs.Faulty(o.FS, r.hook)
		}
		r.open()
		defer func() { _ = r.e.Close(context.Background()) }() // fails after a crash
		p := &pairRig{t: t, owner: owner, replica: r, rate: quietRate}
		p.log = &ownersFollower{releasing{alone: alone{epoch: 1}}, owner.v}
		r.replicate(p.log, &p.log.alone)
		synctest.Wait()
		for off := int64(0); off < size; off += segmentBytes / 4 {
			p.write(off, segmentBytes/4)
			p.upload(segmentBytes / 4)
		}
		test(t, p)
	})
}

// replicate opens the replicated volume in place of the rig's own. The replicator embeds log.
func (r *poolRig) replicate(replicator Replicator, log *alone) {
	cfg := r.config(3, int64(len(r.image)))
	cfg.Compress = false // downloads are counted in bytes
	var err error
	r.v, err = r.e.Replicate(r.t.Context(), cfg, func(replica *Replica, _ Held) Replicator {
		log.r = replica
		return replicator
	})
	succeed(r.t, err)
}

// write journals the same records on both nodes.
func (p *pairRig) write(off, n int64) {
	ctx, image := p.t.Context(), p.owner.image
	for end := off + n; off < end; off += n {
		n = min(end-off, p.owner.e.MaxWriteBytes())
		stamp(p.owner.rng, image[off:][:n])
		fill := func(into [][]byte) error {
			rest := image[off:]
			for _, b := range into {
				rest = rest[copy(b, rest):]
			}
			return nil
		}
		l, err := p.owner.v.Reserve(ctx, off, n)
		succeed(p.t, err)
		succeed(p.t, fill(l.Buffers()))
		succeed(p.t, l.Commit(ctx, false))
		rec := journal.Record{Kind: journal.KindData, Offset: uint64(off), Length: uint64(n), PayloadBytes: uint32(n)}
		entry, err := p.log.r.Receive(ctx, rec, false, fill)
		succeed(p.t, err)
		succeed(p.t, p.log.Append(notLeading{entry}))
	}
}

// upload lets the time for n bytes pass, stores all writes, and tells the replica.
func (p *pairRig) upload(n int64) {
	time.Sleep(time.Duration(n) * time.Second / time.Duration(p.rate))
	if !p.outage {
		succeed(p.t, p.owner.v.awaitUpload(p.t.Context(), p.owner.v.LastLSN()))
		p.log.r.InBucket(p.owner.v.LastLSN())
	}
	synctest.Wait()
}

// overwrite writes n bytes at random multiples of size, and returns the traffic of each disk for a byte.
func (p *pairRig) overwrite(rate, n, size int64) (owner, replica float64) {
	traffic := func(r *poolRig) float64 { return float64(r.written.Load()+r.readBack.Load()) / float64(n) }
	owner, replica, p.rate = traffic(p.owner), traffic(p.replica), rate
	step := max(size, p.owner.e.opt.SegmentBytes/4)
	for range n / step {
		for range step / size {
			p.write(p.spared+p.owner.rng.Int64N((p.size()-p.spared)/size)*size, size)
		}
		p.upload(step)
	}
	return traffic(p.owner) - owner, traffic(p.replica) - replica
}

func (p *pairRig) size() int64     { return int64(len(p.owner.image)) }
func (p *pairRig) resident() int64 { return p.replica.v.CacheStatus().ResidentBytes }

// countDownloads returns the count of the bytes that the replica downloads from now on.
func (p *pairRig) countDownloads() *atomic.Int64 {
	var downloaded atomic.Int64
	p.replica.bucket.setDelay(func(_ int64, bytes int) time.Duration {
		downloaded.Add(int64(bytes))
		return roundTrip
	})
	return &downloaded
}

// failOver makes the replica the owner, and counts its downloads.
func (p *pairRig) failOver() *atomic.Int64 {
	succeed(p.t, p.owner.e.Close(p.t.Context()))
	downloaded := p.countDownloads()
	p.log.epoch++
	p.log.r.Serve(p.log.epoch, p.log.lsn)
	time.Sleep(time.Minute)
	return downloaded
}

// readAll fails over, checks the whole volume, and returns the share of it that was downloaded.
func (p *pairRig) readAll() float64 {
	downloaded := p.failOver()
	p.replica.read(0, p.size())
	share := float64(downloaded.Load()) / float64(p.size())
	p.t.Logf("a full read after a failover downloaded %.0f %% of the volume", 100*share)
	return share
}

func TestOnlyBusyCrowdedReplicasDropData(t *testing.T) {
	for _, c := range []struct {
		name          string
		rate, percent int64
		drops         bool
	}{{"busy", busyRate, 90, true}, {"quiet", quietRate, 90, false}, {"busy with room", busyRate, 60, false}} {
		t.Run(c.name, func(t *testing.T) {
			testtier.SlowUnderRace(t)
			withPair(t, 1<<20, 24, c.percent, func(t *testing.T, p *pairRig) {
				p.overwrite(c.rate, p.size()/2, 64<<10)
				owner, replica := p.overwrite(c.rate, p.size()/2, 64<<10)
				t.Logf("per byte, the owner's disk moved %.2f and the replica's %.2f", owner, replica)
				p.owner.wantLocal("on the owner")
				p.replica.wantWithin("on the replica", 24<<20)
				switch downloaded := p.readAll(); {
				case !c.drops && downloaded > 0:
					t.Error("the replica has dropped data that fits")
				case c.drops && (replica > 1.25 || downloaded > 0.4):
					t.Error("want at most 1.25 bytes per byte, and 40 % downloaded")
				}
			})
		})
	}
}

// The caches are aged by smaller writes first, because whole files would otherwise fall empty in order.
func TestLargeWritesMoveFiveBytesOnThreeDisks(t *testing.T) {
	testtier.System.Only(t)
	withPair(t, 8<<20, 40, 90, func(t *testing.T, p *pairRig) {
		p.overwrite(busyRate, p.size(), 64<<10)
		owner, replica := p.overwrite(busyRate, p.size(), 1<<20)
		if t.Logf("per byte, the owner's disk moved %.2f and a replica's %.2f", owner, replica); owner+2*replica > 5 {
			t.Error("want at most 5 in all")
		}
		p.readAll()
	})
}

func TestBusyReplicaKeepsAllOnceQuiet(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPair(t, 1<<20, 16, 90, func(t *testing.T, p *pairRig) {
		if p.overwrite(busyRate, p.size(), 64<<10); p.resident() == p.size() {
			t.Fatal("nothing was dropped")
		}
		time.Sleep(2 * time.Minute)
		p.rate = quietRate
		for off := int64(0); off < p.size(); off += 256 << 10 {
			p.write(off, 256<<10)
			p.upload(256 << 10)
		}
		if p.overwrite(quietRate, p.size()/2, 64<<10); p.resident() != p.size() {
			t.Errorf("%d of %d bytes are resident", p.resident(), p.size())
		}
	})
}

// The writes are far below the rate of a busy node, but this disk would spend much of its time copying.
func TestReplicaWithASlowDiskDropsData(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPair(t, 1<<20, 16, 90, func(t *testing.T, p *pairRig) {
		downloaded := p.countDownloads()
		p.replica.setFault(func(op vfs.Op, _ string) error {
			if op == vfs.OpRead {
				time.Sleep(10 * time.Millisecond)
			}
			return nil
		})
		p.overwrite(quietRate, p.size()*3/4, 64<<10)
		_, traffic := p.overwrite(quietRate, p.size()/2, 64<<10)
		if time.Sleep(time.Minute); traffic > 1.5 || downloaded.Load() > 0 {
			t.Errorf("the disk moved %.2f bytes per byte, and %d bytes were downloaded", traffic, downloaded.Load())
		}
	})
}

// The journal overwrites segments before the cleaner has a spare for them. A busy replica would only drop
// that data again, so it does not fetch it.
func TestBusyReplicaDoesNotFetchWhatItLost(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPair(t, 1<<20, 16, 90, func(t *testing.T, p *pairRig) {
		p.overwrite(busyRate, p.size()/2, 64<<10)
		downloaded := p.countDownloads()
		p.replica.setFault(func(op vfs.Op, name string) error {
			if op == vfs.OpRead || op == vfs.OpWrite && strings.Contains(name, journal.PoolPrefix) {
				time.Sleep(300 * time.Millisecond)
			}
			return nil
		})
		p.overwrite(busyRate, p.size(), 64<<10)
		p.replica.fault.Store(nil)
		if time.Sleep(time.Minute); downloaded.Load() > 0 {
			t.Errorf("%d bytes were downloaded", downloaded.Load())
		}
		p.readAll()
	})
}

func TestBusyReplicaKeepsTheWorkingSet(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPair(t, 1<<20, 20, 90, func(t *testing.T, p *pairRig) {
		var hot, recent []uint32
		for n := range uint32(16) {
			hot, recent = append(hot, 2*n), append(recent, 2*n+1)
		}
		list := workingset.List{Hot: workingset.RunsOf(hot), Recent: recent}
		store := volumelog.WorkingSetStore{Bucket: p.owner.w.bucket, Volume: p.owner.v.ID(), Keys: p.owner.v.home.Keys}
		revision, err := store.Store(t.Context(), list.Encode())
		succeed(t, err)
		_, err = p.replica.v.WarmWorkingSet(t.Context(), revision)
		succeed(t, err)
		p.spared = 32 << 16
		for range 2 { // the second round takes the set out of its lines, and so loses its rank
			for off := int64(0); off < p.spared; off += 64 << 10 {
				p.write(off, 64<<10)
				p.overwrite(busyRate, 256<<10, 64<<10)
			}
			p.overwrite(busyRate, p.size()*3/2, 64<<10)
		}
		if p.resident() == p.size() {
			t.Fatalf("%d of %d bytes are still resident", p.resident(), p.size())
		}
		downloaded := p.failOver()
		for _, line := range append(hot, recent...) {
			p.replica.read(int64(line)<<16, 64<<10)
		}
		if downloaded.Load() > 0 {
			t.Errorf("%d bytes of the working set were downloaded", downloaded.Load())
		}
	})
}

func TestBusyReplicaKeepsAPinnedVolume(t *testing.T) {
	testtier.SlowUnderRace(t)
	withPair(t, 1<<20, 16, 75, func(t *testing.T, p *pairRig) {
		p.overwrite(quietRate, p.size()/2, 64<<10)
		downloaded := p.countDownloads()
		succeed(t, p.replica.v.SetPinned(true))
		p.overwrite(busyRate, p.size(), 64<<10)
		if time.Sleep(time.Minute); downloaded.Load() > 0 || p.readAll() > 0 {
			t.Errorf("%d bytes were downloaded before the failover", downloaded.Load())
		}
	})
}

func TestBusyReplicaDropsNothingInAnOutage(t *testing.T) {
	for name, before := range map[string]int64{"from quiet": quietRate, "from busy": busyRate} {
		t.Run(name, func(t *testing.T) {
			testtier.SlowUnderRace(t)
			withPair(t, 1<<20, 16, 90, func(t *testing.T, p *pairRig) {
				p.overwrite(before, p.size()/2, 64<<10)
				resident := p.resident()
				p.owner.refuse("put") // the replica makes no request, so it sees no error
				p.outage = true
				p.rate = busyRate
				for range 16 {
					p.write(0, 256<<10) // the cleaner may drop what these writes replace
					p.upload(256 << 10)
				}
				if time.Sleep(time.Minute); p.resident() < resident-256<<10 {
					t.Errorf("%d of %d bytes are left", p.resident(), resident)
				}
			})
		})
	}
	t.Run("of this node alone", func(t *testing.T) {
		testtier.SlowUnderRace(t)
		withPair(t, 1<<20, 16, 90, func(t *testing.T, p *pairRig) {
			p.replica.v.home.Gate.Note(objectstore.ErrTransient, false, time.Time{})
			if p.overwrite(busyRate, p.size(), 64<<10); p.resident() != p.size() {
				t.Errorf("%d of %d bytes are left", p.resident(), p.size())
			}
		})
	})
}

// A power cut and damage meet a replica that sheds. It must return the right data when it takes over.
func TestSheddingUnderFaults(t *testing.T) {
	testtier.SlowUnderRace(t)
	first, last := testtier.Seeds(t, 1, testtier.System.Pick(1, 6), 100)
	for seed := first; seed <= last; seed++ {
		t.Run(fmt.Sprint("seed=", seed), func(t *testing.T) {
			withPair(t, 1<<20, 16, 90, func(t *testing.T, p *pairRig) {
				r, rng := p.replica, rand.New(rand.NewPCG(seed, 8))
				p.owner.rng, r.rng = rng, rng
				p.overwrite(quietRate, p.size()/2, 64<<10)
				p.overwrite(busyRate, p.size()/2+rng.Int64N(p.size()/2), 8<<10<<rng.IntN(4))
				r.w = r.w.crash(rng)
				r.mistreat()
				_ = r.e.Close(t.Context()) // fails after a crash
				r.open()
				r.replicate(p.log, &p.log.alone)
				p.log.r.InBucket(p.log.lsn)
				time.Sleep(time.Minute)
				p.readAll()
			})
		})
	}
}
