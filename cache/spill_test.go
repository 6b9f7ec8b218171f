package cache

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/homemap"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// lagRig is an engine with a journal of 8 MiB, a healthy volume, and volumes on a second bucket.
type lagRig struct {
	t      *testing.T
	w      *world
	e      *Engine
	level  int
	ring   *volumelog.KeyRing
	bucket *faulty.Bucket
	good   *Volume

	mu     sync.Mutex
	events []Event
}

// otherBucket has its own URL, and so its own outlet.
type otherBucket struct{ objectstore.Bucket }

func (otherBucket) URL() string { return "mem://other" }

func newLagRig(t *testing.T, level int) *lagRig {
	r := &lagRig{t: t, w: newWorld(), level: level, ring: testRing(), bucket: faulty.Wrap(objectstore.NewMem())}
	r.open()
	r.good = create(t, r.e, r.w.config("good", 100))
	t.Cleanup(func() { _ = r.e.Close(context.Background()) })
	return r
}

func (r *lagRig) open() {
	o := r.w.options(r.t)
	o.FormatLevel, o.MasterKeys, o.Collection.Manual = r.level, r.ring, true
	o.Events = func(ev Event) {
		r.mu.Lock()
		defer r.mu.Unlock()
		r.events = append(r.events, ev)
	}
	var err error
	r.e, err = Open(r.t.Context(), o)
	succeed(r.t, err)
}

// restart opens only the healthy volume.
func (r *lagRig) restart(crash bool) {
	synctest.Wait()
	if crash {
		r.w = r.w.crash(rand.New(rand.NewPCG(1, 1)))
	}
	_ = r.e.Close(r.t.Context()) // fails after a crash
	r.open()
	r.good = settled(r.t, r.reopen(r.w.config("good", 100)))
}

func (r *lagRig) reopen(cfg VolumeConfig) *Volume {
	r.t.Helper()
	v, err := r.e.Volume(r.t.Context(), cfg)
	succeed(r.t, err)
	return v
}

func (r *lagRig) config(i int) VolumeConfig {
	cfg := r.w.config(fmt.Sprint("lag", i), byte(i+1))
	cfg.Bucket = otherBucket{r.bucket}
	return cfg
}

// flood writes one and a half journals to the healthy volume, and calls between for each half MiB.
func (r *lagRig) flood(between func(i int64)) error {
	for i := range int64(96) {
		if between != nil && i%4 == 0 {
			between(i / 4)
		}
		if err := tryPut(r.t.Context(), r.good, i%32<<17, 1<<17, byte(i), false); err != nil {
			return fmt.Errorf("write %d: %w: %s", i, err, r.good.Status().Reason)
		}
	}
	return nil
}

// wantEvent fails unless exactly one event of a type names the volume, and has the text.
func (r *lagRig) wantEvent(kind string, cfg VolumeConfig, text string) {
	r.t.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	found := slices.DeleteFunc(slices.Clone(r.events), func(ev Event) bool { return ev.Type != kind || ev.Volume != cfg.ID })
	if len(found) != 1 || !strings.Contains(found[0].Text, text) {
		r.t.Errorf("want one %s event with %q, got %+v", kind, text, found)
	}
}

// recovers checks that the volumes upload everything, and that no spill file remains.
func (r *lagRig) recovers(volumes ...*Volume) {
	r.t.Helper()
	for _, v := range volumes {
		succeed(r.t, settled(r.t, v).Wait(r.t.Context(), Object))
	}
	synctest.Wait()
	if n := r.e.journal.SpillBytes(); n > 0 {
		r.t.Errorf("%d bytes of spill files remain", n)
	}
}

// Each fault leaves a volume with writes that it cannot upload.
var lagFaults = []struct {
	name, cause string
	// inject returns the volume as it is afterwards, or nil, and what ends the fault.
	inject func(r *lagRig, v *Volume) (*Volume, func())
}{
	{"bucket down", "volume lag0 cannot use its bucket", func(r *lagRig, v *Volume) (*Volume, func()) {
		return v, nil
	}},
	{"bucket full", "volume lag0 cannot use its bucket", func(r *lagRig, v *Volume) (*Volume, func()) {
		r.bucket.Add(faulty.Fault{Op: objectstore.OpPut, Err: objectstore.ErrFull})
		r.bucket.Down(nil)
		return v, r.bucket.Clear
	}},
	{"locked", "volume lag0 is locked", func(r *lagRig, v *Volume) (*Volume, func()) {
		r.ring.Set()
		r.restart(false)
		r.bucket.Down(nil)
		return r.reopen(v.cfg), func() { r.ring.Set(volumelog.MasterKey{1}) }
	}},
	{"slow", "volume lag0 uploads too slowly", func(r *lagRig, v *Volume) (*Volume, func()) {
		r.restart(false)
		r.bucket.Down(nil)
		gate := make(chan struct{})
		r.bucket.Add(faulty.Fault{Op: objectstore.OpPut, Action: faulty.Delay, Gate: gate})
		return r.reopen(v.cfg), func() { close(gate) }
	}},
	{"fenced", "volume lag0 is fenced", func(r *lagRig, v *Volume) (*Volume, func()) {
		v.stop(StateFenced, ErrFenced)
		return nil, nil
	}},
	{"damaged", "volume lag0 is failed", func(r *lagRig, v *Volume) (*Volume, func()) {
		v.stop(StateFailed, ErrDamaged)
		return nil, nil
	}},
	{"not open", "is not open", func(r *lagRig, v *Volume) (*Volume, func()) {
		r.restart(true)
		return nil, nil
	}},
	{"map lost", "volume lag0 cannot use its bucket", func(r *lagRig, v *Volume) (*Volume, func()) {
		closeEngine(r.t, r.e)
		r.w.store = homemap.NewMem()
		r.restart(false)
		r.reopen(v.cfg)
		return nil, nil
	}},
}

func withEachLagFault(t *testing.T, level int, test func(r *lagRig, cfg VolumeConfig, v *Volume, cause string, heal func())) {
	for _, fault := range lagFaults {
		t.Run(fault.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLagRig(t, level)
				cfg := r.config(0)
				cfg.Encrypt = true
				v := create(t, r.e, cfg)
				put(t, v, 0, 8192, 1)
				succeed(t, v.Wait(t.Context(), Object))
				r.bucket.Down(objectstore.ErrTransient)
				put(t, v, 4096, 4096, 2)
				v, heal := fault.inject(r, v)
				time.Sleep(time.Minute)
				test(r, cfg, v, fault.cause, func() {
					if r.bucket.Down(nil); heal != nil {
						heal()
					}
				})
			})
		})
	}
}

func TestLaggingVolumeStopsNoNeighbour(t *testing.T) {
	withEachLagFault(t, formatLevel4, func(r *lagRig, cfg VolumeConfig, v *Volume, cause string, heal func()) {
		t := r.t
		succeed(t, r.flood(func(i int64) {
			if v != nil {
				put(t, v, (2+i)*4096, 4096, 3)
			}
		}))
		r.wantEvent("journal_spilled", cfg, cause)
		if v != nil {
			wantBytes(t, v, 4096, 4096, 2)
			wantBytes(t, v, 8192, 24*4096, 3)
		}
		heal()
		r.restart(true)
		opened := r.reopen(cfg)
		r.recovers(opened)
		wantBytes(t, opened, 0, 4096, 1)
		wantBytes(t, opened, 4096, 4096, 2)
		if v != nil {
			wantBytes(t, opened, 8192, 24*4096, 3)
		}
		succeed(t, opened.Flush(t.Context()))
	})
}

// An older release would ignore spill files, so none is written before the upgrade is finalized.
func TestHolderIsNamedBelowLevel4(t *testing.T) {
	testtier.SlowUnderRace(t)
	withEachLagFault(t, volumelog.Format3, func(r *lagRig, cfg VolumeConfig, _ *Volume, cause string, _ func()) {
		err := r.flood(nil)
		if !errors.Is(err, ErrBusy) || !strings.Contains(err.Error(), cause) || !strings.Contains(err.Error(), "upgrade finalize") {
			r.t.Errorf("the neighbour ends with: %v", err)
		}
		r.wantEvent("journal_not_reclaimed", cfg, cause)
		if _, err := r.w.disk.Stat("/cache/journal/spill"); err == nil {
			r.t.Error("the journal has a spill manifest")
		}
		succeed(r.t, r.e.RaiseFormatLevel(formatLevel4))
		succeed(r.t, r.flood(nil))
		synctest.Wait()
		if reason := r.good.Status().Reason; strings.Contains(reason, cause) {
			r.t.Errorf("after the upgrade: %s", reason)
		}
	})
}

// The budgets of the lagging volumes add up to three journals, and they have filled the journal
// before the neighbour begins to write.
func TestManyLaggingVolumes(t *testing.T) {
	testtier.SlowUnderRace(t)
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		r.bucket.Down(objectstore.ErrTransient)
		var volumes []*Volume
		for i := range 6 {
			volumes = append(volumes, create(t, r.e, r.config(i)))
		}
		written := make([]int64, len(volumes))
		fill := func() (dirty int64) {
			for more := true; more; {
				more, dirty = false, 0
				for i, v := range volumes {
					if written[i] < 4<<20 && tryPut(t.Context(), v, written[i], 1<<16, byte(i+1), false) == nil {
						written[i], more = written[i]+1<<16, true
					}
					dirty += written[i]
				}
			}
			return dirty
		}
		time.Sleep(time.Minute)
		if dirty := fill(); dirty < 5<<20 || r.e.journal.SpillBytes() > 0 {
			t.Fatalf("with no neighbour in need: %d dirty bytes, %d spilled", dirty, r.e.journal.SpillBytes())
		}
		_, err := r.good.CreateSnapshot(t.Context(), "s", SnapshotOptions{})
		succeed(t, err)
		for range 3 {
			succeed(t, r.flood(nil))
			fill()
		}
		if spilled := r.e.journal.SpillBytes(); spilled > 2*r.e.opt.JournalBytes {
			t.Errorf("%d bytes are spilled", spilled)
		}
		r.wantEvent("journal_spill_full", r.config(0), "volume lag0 cannot use its bucket")

		r.bucket.Down(nil)
		r.recovers(volumes...)
		r.wantEvent("journal_spill_ended", r.config(0), "")
		for i, v := range volumes {
			for off := int64(0); off < written[i]; off += 1 << 16 {
				wantBytes(t, v, off, 1<<16, byte(i+1))
			}
			if v.budget.ceiling != 0 {
				t.Errorf("volume %d is still limited", i)
			}
		}
	})
}

// A fenced volume must not shorten the time for which its neighbours can write through an outage.
func TestSpillDuringOutageOfTheNeighbour(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		r.bucket.Down(objectstore.ErrTransient)
		fenced, v := create(t, r.e, r.config(0)), create(t, r.e, r.config(1))
		put(t, fenced, 0, 4096, 1)
		fenced.stop(StateFenced, ErrFenced)
		for range 32 {
			put(t, r.good, 0, 1<<17, 1)
		}
		time.Sleep(time.Minute)
		for i := range int64(24) {
			put(t, v, i<<17, 1<<17, 2)
		}
	})
}

// Two volumes upload slowly, and their oldest records are spilled. Each upload must still make room
// for a write.
func TestSpilledVolumesKeepWriting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		gate := make(chan struct{})
		r.bucket.Add(faulty.Fault{Op: objectstore.OpPut, Action: faulty.Delay, Gate: gate})
		volumes := []*Volume{create(t, r.e, r.config(0)), create(t, r.e, r.config(1))}
		write := func(n int) {
			for i := range n {
				put(t, volumes[i%2], 0, 1<<17, 1)
			}
		}
		write(24)
		succeed(t, r.flood(nil))
		time.Sleep(time.Minute)
		ctx, stop := context.WithCancel(t.Context())
		defer stop()
		go func() {
			for backoff.Sleep(ctx, 4*time.Second) == nil {
				select {
				case gate <- struct{}{}:
				default:
				}
			}
		}()
		for _, v := range volumes {
			succeed(t, v.SetPolicy(DefaultPolicy, MinDirtyBudget, false))
		}
		write(2)
		succeed(t, volumes[0].object.wait(t.Context(), 1))
		succeed(t, volumes[1].object.wait(t.Context(), 1))
		for range 32 { // what the neighbour leaves is released, but not while it is behind these writes
			put(t, r.good, 0, 1<<17, 1)
		}
		time.Sleep(2 * activeFor)
		write(30)
	})
}

// follower is the Replicator of a replica whose owner commits everything.
type follower struct {
	alone
	dispensable bool
}

func (f *follower) Release(lsn LSN) LSN { return lsn }
func (f *follower) Dispensable() bool   { return f.dispensable }

// receive journals a record of the owner's, which claims to have uploaded it.
func (f *follower) receive(ctx context.Context, n int64) error {
	rec := journal.Record{Kind: journal.KindData, Length: uint64(n), PayloadBytes: uint32(n)}
	entry, err := f.r.Receive(ctx, rec, false, func([][]byte) error { return nil })
	if err == nil {
		err = f.Append(notLeading{entry})
		f.r.InBucket(f.lsn)
	}
	return err
}

type notLeading struct{ Entry }

func (e notLeading) Journal(epoch uint64, lsn LSN, mark uint64, _ bool) (journal.Lead, error) {
	return e.Entry.Journal(epoch, lsn, mark, false)
}

func TestFencedReplicaReleasesSegments(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r, f := newLagRig(t, 3), &follower{alone{epoch: 1}, true}
		v, err := r.e.Replicate(t.Context(), r.config(0), func(replica *Replica, _ Held) Replicator {
			f.r = replica
			return f
		})
		succeed(t, err)
		standing := Standing{Incarnation: [16]byte{1}, Promised: 1}
		succeed(t, f.r.Stand(standing, 0))
		synctest.Wait()
		v.stop(StateFenced, ErrFenced)
		succeed(t, f.r.Stand(standing, 0))
		synctest.Wait()
		standing.Promised++
		wantErrorIs(t, f.r.Stand(standing, 0), ErrFenced)
	})
}

func TestReplicaThatCannotFollow(t *testing.T) {
	for _, c := range []struct {
		name                string
		level, records      int
		dispensable         bool
		evicted, refuses    bool
		neighbourIsUnharmed bool
	}{
		{"below level 4", 3, 1, true, true, false, true},
		{"below level 4, needed for a majority", 3, 1, false, false, false, false},
		{"level 4", 4, 40, true, false, true, true},
	} {
		t.Run(c.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := newLagRig(t, c.level)
				r.bucket.Down(objectstore.ErrTransient)
				f := &follower{alone{epoch: 1}, c.dispensable}
				v, err := r.e.Replicate(t.Context(), r.config(0), func(replica *Replica, _ Held) Replicator {
					f.r = replica
					return f
				})
				succeed(t, err)
				for range c.records {
					succeed(t, f.receive(t.Context(), 1<<17))
				}
				time.Sleep(time.Minute)
				err = r.flood(nil)
				if v.Evicted() != c.evicted {
					t.Fatalf("the replica is %s: %s", v.Status().State, v.Status().Reason)
				}
				if c.evicted {
					r.wantEvent("volume_failed", r.config(0), "cannot use its bucket")
					succeed(t, r.e.Forget(t.Context(), v.id, nil, false)) // it has left the in-sync set
					err = r.flood(nil)
				}
				if (err == nil) != c.neighbourIsUnharmed {
					t.Errorf("the neighbour ends with: %v", err)
				}
				if !c.refuses {
					return
				}
				for range 30 {
					succeed(t, f.receive(t.Context(), 1<<17))
					if time.Sleep(r.e.opt.UnmetAfter); v.budget.overQuota() {
						break
					}
				}
				if err := f.receive(t.Context(), 1<<17); !errors.Is(err, errSpillFull) {
					t.Errorf("a record beyond the replica's share: %v", err)
				}
			})
		})
	}
}

func TestSpillWaitsForDiskSpace(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		r.bucket.Down(objectstore.ErrTransient)
		v := create(t, r.e, r.config(0))
		put(t, v, 0, 4096, 1)
		time.Sleep(time.Minute)
		r.w.disk.SetCapacity(spillKeepsFree)
		err := r.flood(nil)
		if !errors.Is(err, ErrBusy) || !strings.Contains(err.Error(), "volume lag0") || !strings.Contains(err.Error(), "free at least") {
			t.Errorf("the neighbour ends with: %v", err)
		}
		r.w.disk.SetCapacity(2 * spillKeepsFree)
		succeed(t, r.flood(nil))
		wantBytes(t, v, 0, 4096, 1)
	})
}

// The operator deletes a lagging volume and restores it. Its spilled writes must not come back.
func TestSpilledVolumeIsForgottenAndRestored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		cfg := r.config(0)
		v, other := create(t, r.e, cfg), create(t, r.e, r.config(1))
		put(t, v, 0, 8192, 1)
		succeed(t, v.Wait(t.Context(), Object))
		r.bucket.Down(objectstore.ErrTransient)
		put(t, v, 0, 4096, 2)
		put(t, v, 0, 4096, 2)
		put(t, other, 0, 1<<17, 4) // keeps the spill file
		succeed(t, r.flood(nil))
		succeed(t, r.e.Forget(t.Context(), cfg.ID, nil, false))
		other.stop(StateFailed, ErrDamaged)
		r.bucket.Down(nil)
		v, _, err := r.e.Restore(t.Context(), cfg)
		succeed(t, err)
		r.bucket.Down(objectstore.ErrTransient)
		put(t, v, 4096, 4096, 3)
		succeed(t, r.flood(nil))

		r.restart(true)
		r.bucket.Down(nil)
		v, other = r.reopen(cfg), r.reopen(r.config(1))
		r.recovers(v, other)
		wantBytes(t, v, 0, 4096, 1)
		wantBytes(t, v, 4096, 4096, 3)
		wantBytes(t, other, 0, 1<<17, 4)
	})
}

// Notes that take no LSN still apply when their segment is gone: that a loss was reported, and that
// the shutdown was clean.
func TestSpillKeepsNotesWithoutLSN(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		cfg := r.config(0)
		cfg.Policy = Policy{Ack: Memory, Flush: Local}
		r.bucket.Down(objectstore.ErrTransient)
		v := create(t, r.e, cfg)
		put(t, v, 0, 4096, 1)
		succeed(t, v.Flush(t.Context()))
		r.restart(true)
		v = r.reopen(cfg)
		succeed(t, r.flood(nil))
		if err := v.Flush(t.Context()); !errors.Is(err, ErrLostWrites) {
			t.Fatalf("the first flush after a crash: %v", err)
		}
		succeed(t, r.flood(nil))
		r.restart(false)
		succeed(t, r.flood(nil))
		r.restart(true)
		v = r.reopen(cfg)
		succeed(t, v.Flush(t.Context()))
		wantBytes(t, v, 0, 4096, 1)
	})
}
