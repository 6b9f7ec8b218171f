package volumelog

import (
	"errors"
	"maps"
	"testing"

	"github.com/google/uuid"
)

func TestDamageRecordAndOlderMarkers(t *testing.T) {
	b, o := encryptedVolume(t)
	first, second := Position{Epoch: 1, Seq: 1}, Position{Epoch: 1, Seq: 2}
	wantDamage := func(want map[Position]bool) {
		t.Helper()
		if d, err := ReadDamage(ctx, b, o.id); err != nil || !maps.Equal(d.Objects, want) {
			t.Fatalf("got %v, want %v: %v", d, want, err)
		}
	}
	noError(t, MarkUnreadable(ctx, b, o.id, first, true)) // by an older release
	wantDamage(map[Position]bool{first: true})

	noError(t, o.PutDamage(ctx, KnownDamage{Objects: map[Position]bool{first: true, second: false}}))
	if markers := b.keys("unreadable/0"); len(markers) != 2 {
		t.Errorf("an older release finds %v", markers)
	}
	noError(t, MarkUnreadable(ctx, b, o.id, second, true))
	noError(t, UnmarkUnreadable(ctx, b, o.id, first))
	wantDamage(map[Position]bool{first: true, second: false})

	b.set(b.keys("unreadable/list/")[0], []byte("corrupt"))
	wantDamage(map[Position]bool{second: false})
	noError(t, o.PutDamage(ctx, KnownDamage{Log: "gap"}))
	noError(t, o.PutDamage(ctx, KnownDamage{}))
	wantDamage(nil)
	if left := b.keys("unreadable/"); len(left) != 1 {
		t.Errorf("left %v", left)
	}
}

func FuzzDamageRecord(f *testing.F) {
	id := uuid.UUID{1}
	past := PastDamage{Snapshots: map[uuid.UUID]string{id: "lost"}, Gaps: map[uuid.UUID]LogGap{id: {Lost: Position{Epoch: 1, Seq: 3}}}}
	body, err := encodeRecord(magicDamage, damageRecord{Damaged: []Position{{Epoch: 1, Seq: 1}}, Accepted: []Position{{Epoch: 1, Seq: 2}}, Log: "gap", PastDamage: past})
	noError(f, err)
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		b := newMemBucket()
		b.set(damagePrefix(id)+Position{Epoch: 1, Seq: 1}.Path(), resealed(body))
		if _, err := ReadDamage(ctx, b, id); err != nil && !errors.Is(err, ErrVersion) {
			t.Fatal(err)
		}
	})
}
