package cache

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/backoff"
	"github.com/isergate/isergate/objectstore/faulty"
)

const recordBytes = 128 << 10

// replicate opens a replica whose owner has a large journal, and uploads nothing.
func (r *lagRig) replicate(i int) (*Volume, *follower) {
	f := &follower{alone{epoch: 1}, true}
	v, err := r.e.Replicate(r.t.Context(), r.config(i), func(replica *Replica, _ Held) Replicator {
		f.r = replica
		return f
	})
	succeed(r.t, err)
	return v, f
}

// receiveDirty journals up to n records that the owner has not uploaded, with a pause after each. It
// returns the first refusal.
func (f *follower) receiveDirty(ctx context.Context, n int, pause time.Duration) error {
	for range n {
		rec := journal.Record{Kind: journal.KindData, Length: recordBytes, PayloadBytes: recordBytes}
		entry, err := f.r.Receive(ctx, rec, false, func([][]byte) error { return nil })
		if err == nil {
			err = f.Append(notLeading{entry})
		}
		if err != nil {
			return err
		}
		time.Sleep(pause)
	}
	return nil
}

func TestReplicaHoldsMoreThanItsJournal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		for i := range 2 {
			_, f := r.replicate(i)
			succeed(t, f.receiveDirty(t.Context(), int(r.e.opt.JournalBytes/recordBytes), 2*time.Second))
		}
		succeed(t, r.flood(nil))
	})
}

// Writers at full speed keep a healthy site's journals crowded, and spills would halve their rate.
func TestCrowdedReplicaGivesUploadsTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		_, f := r.replicate(0)
		for used, capacity := r.e.journal.Usage(); used <= capacity/6*5; used, _ = r.e.journal.Usage() {
			succeed(t, f.receiveDirty(t.Context(), 1, time.Millisecond))
		}
		time.Sleep(400 * time.Millisecond)
		if n := r.e.journal.SpillBytes(); n > 0 {
			t.Errorf("%d bytes were spilled before an upload could end", n)
		}
		time.Sleep(time.Second)
		if r.e.journal.SpillBytes() == 0 {
			t.Error("nothing was spilled, although no upload came")
		}
	})
}

func TestReplicaWaitsForASlowSpill(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		_, f := r.replicate(0)
		r.w.setFault(func(op string) error {
			if op == "syncdir" { // only spilling needs it
				time.Sleep(receiveWait)
			}
			return nil
		})
		defer r.w.setFault(nil)
		succeed(t, f.receiveDirty(t.Context(), int(r.e.opt.JournalBytes/recordBytes), time.Millisecond))
	})
}

// The owner's disk is larger, so its ceiling does not protect this node.
func TestStuckReplicaLeavesDiskSpaceToOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		r.leaveForSpills(4 * r.e.opt.JournalBytes)
		v, f := r.replicate(0)
		wantErrorIs(t, f.receiveDirty(t.Context(), 1000, 2*time.Second), errSpillFull)
		if dirty := v.Status().DirtyBytes; dirty < 2*r.e.opt.JournalBytes*15/16 {
			t.Errorf("the replica refuses records at %d dirty bytes, below half of the disk space", dirty)
		}
		succeed(t, r.flood(nil))
	})
}

func (r *lagRig) leaveForSpills(bytes int64) {
	synctest.Wait()
	r.w.disk.SetCapacity(2 * spillKeepsFree)
	spare, err := r.e.journal.SpillRoom()
	succeed(r.t, err)
	r.w.disk.SetCapacity(2*spillKeepsFree - spare + bytes)
}

func TestReplicaOnAFullDiskLeavesRoomToLightVolumes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		r.leaveForSpills(0)
		_, busy := r.replicate(0)
		_, quiet := r.replicate(1)
		wantErrorIs(t, busy.receiveDirty(t.Context(), 1000, time.Second), errNoSpill)
		succeed(t, quiet.receive(t.Context(), 4096))
		r.leaveForSpills(spillKeepsFree)
		time.Sleep(2 * reclaimMost)
		succeed(t, busy.receiveDirty(t.Context(), 20, time.Second))
	})
}

// The owner uploads, but this node's requests to the bucket hang.
func TestReplicaThatFallsBehindRefusesRecords(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		v, f := r.replicate(0)
		gate := make(chan struct{})
		defer close(gate)
		r.bucket.Add(faulty.Fault{Op: objectstore.OpList, Action: faulty.Delay, Gate: gate})
		var err error
		for i := 0; i < 200 && err == nil; i++ {
			err = f.receive(t.Context(), recordBytes)
			time.Sleep(2 * time.Second)
		}
		wantErrorIs(t, err, errSpillFull)
		if why := v.blocked(); why != "" {
			t.Errorf("the replica has noticed a fault: it %s", why)
		}
	})
}

// Two volumes have used their budgets when six more begin to write, so their shares shrink to a quarter.
// Each upload must still let them write.
func TestShrinkingShareStopsNoWriter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newLagRig(t, formatLevel4)
		link := &thinLink{Bucket: otherBucket{r.bucket}, rate: 256 << 10}
		ctx, stop := context.WithCancel(t.Context())
		results := make(chan error)
		const volumes = 8
		var all []*Volume
		for i := range volumes {
			cfg := r.config(i)
			cfg.Bucket = link
			all = append(all, create(t, r.e, cfg))
		}
		for i, v := range all {
			if i == 2 {
				time.Sleep(30 * time.Second)
			}
			go func() {
				var err error
				for off := int64(0); err == nil; off += 32 << 10 {
					err = errors.Join(tryPut(ctx, v, off%(4<<20), 32<<10, 1, false), backoff.Sleep(ctx, time.Millisecond))
				}
				results <- err
			}()
		}
		time.Sleep(5 * time.Minute)
		var dirty int64
		for _, v := range all {
			dirty += v.Status().DirtyBytes
		}
		if dirty > 2*r.e.opt.JournalBytes || r.e.journal.SpillBytes() == 0 {
			t.Errorf("%d bytes are dirty, and %d spilled", dirty, r.e.journal.SpillBytes())
		}
		stop()
		for range volumes {
			wantErrorIs(t, <-results, context.Canceled)
		}
	})
}
