package volumelog

import (
	"errors"
	"fmt"
	"sync"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/internal/format"
	"github.com/isergate/isergate/objectstore/reserve"
)

// deletable returns a volume with a checkpoint, and its owner's record of a deletion, not yet stored.
func deletable(t *testing.T) (*memBucket, *owner, *Deletion) {
	b, id, w := newMemBucket(), uuid.New(), want(1, 1, 0)
	o, _ := attach(t, b, id, w, "a")
	o.puts(3)
	o.checkpoint()
	o.puts(2)
	d, err := PrepareDeletion(ctx, b, id, Owner{Nodes: []uuid.UUID{w.Writer.Node}, Epoch: 1, Generation: 1})
	wantErr(t, err, nil)
	return b, o, d
}

func wantInUse(t *testing.T, b *memBucket, id uuid.UUID) {
	t.Helper()
	before := cloneBucket(b)
	_, err := PurgeDeleted(ctx, b, id, false)
	wantErr(t, err, ErrInUse)
	if d, err := ReadDeletion(ctx, b, id); d != nil || err != nil || !sameBuckets(before, b) {
		t.Errorf("record %+v, %v; bucket unchanged: %v", d, err, sameBuckets(before, b))
	}
}

func wantPurgeFinished(t *testing.T, b *memBucket, id uuid.UUID) {
	t.Helper()
	if r, err := ReadRemains(ctx, b, id); r == nil || r.Unfinished || r.Bytes > 3*HeaderBlock {
		t.Errorf("remains %+v, %v: %v", r, err, b.keys(""))
	}
}

func TestPurgeDeleted(t *testing.T) {
	b, o, d := deletable(t)
	wantInUse(t, b, o.id)
	_, err := PurgeDeleted(ctx, b, uuid.New(), true)
	if wantErr(t, err, ErrNoVolume); len(b.keys("tombstone")) > 0 {
		t.Error("a mistyped UUID got a tombstone")
	}
	wantErr(t, errors.Join(d.Put(ctx, b), d.Put(ctx, b)), nil)
	for range 2 {
		_, err = PurgeDeleted(ctx, b, o.id, false)
		wantErr(t, err, nil)
		wantPurgeFinished(t, b, o.id)
	}
}

func TestDeleteAndPurgeOnAFullStore(t *testing.T) {
	b, o, d := deletable(t)
	for i := range 5 {
		b.set(fmt.Sprintf("%s%04d", reserve.Prefix, i), make([]byte, reserve.PurgeBytes/4))
	}
	used, err := faulty.Used(ctx, b)
	wantErr(t, err, nil)
	full := faulty.WithQuota(b, func() int64 { return used })
	wantErr(t, full.PutIfAbsent(ctx, "other", []byte{1}), objectstore.ErrFull)
	wantErr(t, d.Put(ctx, full), nil)
	_, err = PurgeDeleted(ctx, full, o.id, false)
	wantErr(t, err, nil)
	wantPurgeFinished(t, b, o.id)
}

func TestForcedPurgeFencesTheOwner(t *testing.T) {
	b, o, _ := deletable(t)
	_, err := PurgeDeleted(ctx, b, o.id, true)
	wantErr(t, err, nil)
	wantErr(t, o.put(6, 6, 6), ErrFenced)
	wantPurgeFinished(t, b, o.id)
}

func TestOutdatedDeletionDoesNotCount(t *testing.T) {
	for name, reopen := range map[string]func(*memBucket, uuid.UUID){
		"restore": func(b *memBucket, id uuid.UUID) { restore(t, b, id, "b") },
		"restart": func(b *memBucket, id uuid.UUID) { attach(t, b, id, want(2, 1, 5), "b") },
		"another history": func(b *memBucket, id uuid.UUID) {
			for _, key := range append(b.keys("/log/"), b.keys("/checkpoint")...) {
				b.set(key, nil)
			}
			attach(t, b, id, want(1, 1, 0), "b")
		},
	} {
		for _, late := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				b, o, d := deletable(t)
				if !late {
					wantErr(t, d.Put(ctx, b), nil)
				}
				reopen(b, o.id)
				wantErr(t, d.Put(ctx, b), nil)
				wantInUse(t, b, o.id)
			})
		}
	}
}

func TestFormerOwnerCannotRecordADeletion(t *testing.T) {
	b, o, _ := deletable(t)
	former := Owner{Nodes: []uuid.UUID{o.writer.Node}, Epoch: 1, Generation: 1}
	twin := want(2, 1, 5) // runs on a copy of the data directory
	twin.Writer.Node = o.writer.Node
	attach(t, b, o.id, twin, "b")
	_, err := PrepareDeletion(ctx, b, o.id, former)
	wantErr(t, err, ErrNotOwner)
	restore(t, b, o.id, "c")
	_, err = PrepareDeletion(ctx, b, o.id, Owner{Nodes: former.Nodes})
	wantErr(t, err, ErrNotOwner)
}

// A restore runs before each request of the purge in turn. Exactly one of the two succeeds.
func TestPurgeDeletedRacesRestore(t *testing.T) {
	for n, raced := 1, true; raced; n++ {
		b, o, d := deletable(t)
		wantErr(t, d.Put(ctx, b), nil)
		var restoreErr error
		var mu sync.Mutex
		requests := 0
		raced = false
		b.hook = func(string, string) error {
			mu.Lock()
			requests++
			now := requests == n
			mu.Unlock()
			if now {
				_, _, restoreErr = Restore(ctx, b, o.id, NewIdentity(uuid.New()), Replay{})
				raced = true
			}
			return nil
		}
		_, err := PurgeDeleted(ctx, b, o.id, false)
		if b.hook = nil; raced && (err == nil) == (restoreErr == nil) {
			t.Fatalf("before request %d: purge: %v; restore: %v", n, err, restoreErr)
		}
		if err != nil {
			if restored, _ := restore(t, b, o.id, "c"); restored.img.tags() != "aaaaa" {
				t.Fatalf("before request %d: the refused purge has changed the volume", n)
			}
		}
	}
}

// Wherever the owner's purge stops, the volume is either whole or listed, and anyone can finish it.
func TestInterruptedPurgeIsFoundAndFinished(t *testing.T) {
	for n, done := 1, false; !done; n++ {
		b, o, _ := deletable(t)
		b.failNth(n, objectstore.ErrUnsupported)
		_, err := PurgeOwned(ctx, b, o.id, Owner{Nodes: []uuid.UUID{o.writer.Node}})
		done = b.total < n
		b.failNth(0, nil)
		before := cloneBucket(b)
		r, readErr := ReadRemains(ctx, b, o.id)
		wantErr(t, readErr, nil)
		data := len(b.keys("/checkpoint")) > 0 || b.body(LogKey(o.id, Position{Epoch: 1, Seq: 5})) != nil
		switch {
		case !sameBuckets(before, b):
			t.Fatalf("request %d: ReadRemains has changed the bucket", n)
		case r == nil:
			wantInUse(t, b, o.id)
			continue
		case data && (!r.Unfinished || r.Name != "vol"), err == nil && r.Unfinished:
			t.Fatalf("request %d: %+v after %v", n, r, err)
		}
		_, err = PurgeDeleted(ctx, b, o.id, false)
		wantErr(t, err, nil)
		wantPurgeFinished(t, b, o.id)
	}
}

func FuzzDeletion(f *testing.F) {
	valid, _ := encodeRecord(magicDeletion, Deletion{Volume: toolNode, Epoch: 1, Generation: 1, Nonce: toolNode})
	f.Add(valid[format.EnvelopeBytes:])
	f.Fuzz(func(t *testing.T, text []byte) {
		b := newMemBucket()
		b.set(deletionKey(toolNode, 1), format.SealEnvelope(append(make([]byte, format.EnvelopeBytes), text...), magicDeletion, Format2))
		if d, _ := deletionBy(ctx, b, toolNode, &Header{Epoch: 1, Generation: 1, Writer: tempFencer}); d != nil && d.Nonce != toolNode {
			t.Errorf("another writer's record counts: %+v", d)
		}
	})
}
