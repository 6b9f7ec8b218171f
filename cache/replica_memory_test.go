package cache

import (
	"bytes"
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cache/vfs"
)

// copyRig is a replica that receives the writes of an owner on another node.
type copyRig struct {
	keepRig
	owner *keepRig
	f     follower
}

func newCopyRig(t *testing.T) *copyRig {
	r := &copyRig{owner: newKeepRig(t, 4<<20), f: follower{alone: alone{epoch: 1}}}
	r.tierRig = &tierRig{t: t}
	o := newWorld().options(t)
	o.Node, o.FormatLevel, o.ReadCacheBytes, o.FS = uuid.UUID{2}, formatLevel5, 16<<20, vfs.Faulty(o.FS, r.count)
	var err error
	r.e, err = Open(t.Context(), o)
	succeed(t, err)
	t.Cleanup(func() { succeed(t, r.e.Close(context.Background())) })
	r.v, err = r.e.Replicate(t.Context(), r.owner.config(1, 4<<20), func(replica *Replica, _ Held) Replicator {
		r.f.r = replica
		return &r.f
	})
	succeed(t, err)
	return r
}

const copiedBytes = 64 << 10

// replicate has the owner upload a write, and journals it. It returns the data, and where it landed.
func (r *copyRig) replicate() (data []byte, landed *byte) {
	off := int64(r.f.lsn) * copiedBytes
	r.owner.upload(off, copiedBytes)
	data = r.owner.image[off : off+copiedBytes]
	rec := journal.Record{Kind: journal.KindData, Offset: uint64(off), Length: copiedBytes, PayloadBytes: copiedBytes}
	entry, err := r.f.r.Receive(r.t.Context(), rec, false, func(into [][]byte) error {
		landed = &into[0][0]
		rest := data
		for _, p := range into {
			rest = rest[copy(p, rest):]
		}
		return nil
	})
	succeed(r.t, err)
	succeed(r.t, r.f.Append(notLeading{entry}))
	time.Sleep(time.Second)
	return data, landed
}

// follow replicates so many objects, and returns how many stayed in memory.
func (r *copyRig) follow(objects int) int64 {
	before := r.e.arena.Usage().UsedBytes
	for range objects {
		r.replicate()
		r.f.r.InBucket(r.f.lsn)
		time.Sleep(time.Second)
	}
	if r.v.homeLSN() != r.f.lsn {
		r.t.Fatalf("the replica has followed to LSN %d of %d", r.v.homeLSN(), r.f.lsn)
	}
	return (r.e.arena.Usage().UsedBytes - before) / copiedBytes
}

func TestFetchDoesNotCopyASyncedRecord(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCopyRig(t)
		data, landed := r.replicate()
		for _, inMemory := range []bool{true, false} {
			succeed(t, r.f.r.Fetch(0, 1, func(_ *journal.Record, payload [][]byte) error {
				r.e.journal.DropKept()
				held := r.e.arena.Usage().UsedBytes > 0
				if lent := &payload[0][0] == landed; lent != inMemory || held != inMemory {
					t.Errorf("in memory: %v, lent: %v, held: %v", inMemory, lent, held)
				}
				if !bytes.Equal(bytes.Join(payload, nil), data) {
					t.Errorf("in memory: %v: wrong data", inMemory)
				}
				return nil
			}))
		}
	})
}

// Payloads that a replica keeps displace those that the node is about to upload.
func TestReplicaKeepsPayloadsOnlyWhileItReadsThem(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		r := newCopyRig(t)
		if kept := r.follow(3 * inPlaceObjects); kept != inPlaceObjects {
			t.Errorf("%d payloads are in memory, want the first %d", kept, inPlaceObjects)
		}
		succeed(t, r.v.SetPinned(true)) // its data is copied to lines
		r.follow(1)
		time.Sleep(time.Minute)
		r.journalReads.Store(0)
		if kept, reads := r.follow(4), r.journalReads.Load(); kept != 4 || reads != 0 {
			t.Errorf("of 4 pinned payloads, %d are in memory, after %d reads of the journal", kept, reads)
		}
	})
}
