package volumelog

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// notedPurge purges a volume that two members have owned, and returns the expiry that is due for it.
func notedPurge(t *testing.T) (*memBucket, uuid.UUID, Expiry) {
	b, id, former, current := twoOwners(t)
	begun := BeginPurge(ctx, b, id, current.claim())
	note, prepared := PreparePurgeNote(ctx, b, id)
	_, purged := PurgeOwned(ctx, b, id, current.claim())
	if err := errors.Join(begun, prepared, purged, note.Put(ctx, b, current.writer.Node)); err != nil {
		t.Fatal(err)
	}
	if again, err := PreparePurgeNote(ctx, b, id); again != nil || err != nil {
		t.Fatalf("a note without the open objects: %+v, %v", again, err)
	}
	return b, id, Expiry{
		Bucket: b, Nodes: []uuid.UUID{current.writer.Node, former.writer.Node},
		Listed: func(uuid.UUID) bool { return false }, Before: time.Now().Add(time.Hour),
	}
}

func TestExpiryResumesAfterAnyRequest(t *testing.T) {
	for n, failed := 0, true; failed; n++ {
		b, id, e := notedPurge(t)
		left := n
		b.hook = func(string, string) error {
			if left--; left < 0 {
				return objectstore.ErrInvalid
			}
			return nil
		}
		failed = e.Run(ctx) != nil
		if b.hook = nil; len(b.keys(format.VolumesPrefix)) > 0 {
			wantPurged(t, b, id)
		}
		if err := e.Run(ctx); err != nil || len(b.keys("")) > 0 {
			t.Fatalf("after %d requests: %v, keys %v", n, err, b.keys(""))
		}
	}
}

// justStored lists every object as new.
type justStored struct{ objectstore.Bucket }

func (b justStored) List(ctx context.Context, prefix, after string, limit int) ([]objectstore.Info, error) {
	page, err := b.Bucket.List(ctx, prefix, after, limit)
	for i := range page {
		page[i].Modified = time.Now()
	}
	return page, err
}

func TestExpiryKeepsTombstones(t *testing.T) {
	for name, change := range map[string]func(*memBucket, uuid.UUID, *Expiry){
		"not due":           func(_ *memBucket, _ uuid.UUID, e *Expiry) { e.Before = time.Now().Add(-time.Hour) },
		"dated too early":   func(b *memBucket, _ uuid.UUID, e *Expiry) { e.Bucket, e.MinAge = justStored{b}, time.Hour },
		"an owner has left": func(_ *memBucket, _ uuid.UUID, e *Expiry) { e.Nodes = e.Nodes[:1] },
		"listed":            func(_ *memBucket, _ uuid.UUID, e *Expiry) { e.Listed = func(uuid.UUID) bool { return true } },
		"no tombstone":      func(b *memBucket, id uuid.UUID, _ *Expiry) { b.set(tombstoneKey(id), nil) },
		"corrupt note":      func(b *memBucket, _ uuid.UUID, _ *Expiry) { b.set(b.keys("purged/")[0], []byte("junk")) },
	} {
		b, id, e := notedPurge(t)
		change(b, id, &e)
		before := b.keys(format.VolumesPrefix)
		if err := e.Run(ctx); err != nil || !slices.Equal(before, b.keys(format.VolumesPrefix)) {
			t.Errorf("%s: %v, keys %v", name, err, b.keys(""))
		}
	}
}

func TestExpiryWithNothingDueMakesOneRequest(t *testing.T) {
	b, _, e := notedPurge(t)
	e.Before = time.Now().Add(-time.Hour)
	second := beforeRequest(b, 2, func() {})
	if err := e.Run(ctx); err != nil || second() {
		t.Errorf("an error or a second request: %v", err)
	}
}

func FuzzPurgeNoteName(f *testing.F) {
	f.Add("000000006b000000-" + uuid.Max.String())
	f.Fuzz(func(t *testing.T, name string) {
		if at, id, ok := parsePurgeNoteName(name); ok && fmt.Sprintf("%016x-%s", at.Unix(), id) != name {
			t.Errorf("%q reads as %v and %v", name, at, id)
		}
	})
}
