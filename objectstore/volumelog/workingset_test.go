package volumelog

import (
	"bytes"
	"errors"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
)

func storeList(t *testing.T, s WorkingSetStore, payload string) workingSetKey {
	t.Helper()
	revision, err := s.Store(t.Context(), []byte(payload))
	if err != nil {
		t.Fatal(err)
	}
	return workingSetKey{s.id(), revision}
}

func wantList(t *testing.T, s WorkingSetStore, payload string, revision uint64) {
	t.Helper()
	if got, r, err := s.Load(t.Context()); string(got) != payload || r != revision || err != nil {
		t.Fatalf("loaded %.20q at revision %d (%v), want %.20q at %d", got, r, err, payload, revision)
	}
}

func TestWorkingSetIsSharedByClones(t *testing.T) {
	ctx, ring := t.Context(), NewKeyRing(MasterKey{1})
	for _, encrypted := range []bool{false, true} {
		b, id := objectstore.NewMem(), uuid.New()
		parent := NewKeys(id, ring, encrypted)
		first := WorkingSetStore{b, id, uuid.New(), NewKeys(uuid.New(), ring, true)}
		second := WorkingSetStore{b, id, first.Snapshot, NewKeys(uuid.New(), ring, true)}
		if err := errors.Join(parent.Prepare(ctx, b, Position{}), first.Keys.Create(ctx, b, parent), second.Keys.Create(ctx, b, parent)); err != nil {
			t.Fatal(err)
		}
		old := storeList(t, second, string(make([]byte, MaxWorkingSetBytes)))
		wantList(t, first, string(make([]byte, MaxWorkingSetBytes)), old.revision)
		k := storeList(t, first, "boot blocks")
		wantList(t, second, "boot blocks", k.revision)
		wantList(t, WorkingSetStore{Bucket: b, Volume: id, Keys: parent}, "", 0)
		if left, err := k.revisions(ctx, b); len(left) != 1 || k.revision <= old.revision {
			t.Fatalf("after %v, the bucket has %v (%v)", old, left, err)
		}
		if stored, err := b.Get(ctx, k.String(), 1<<20); err != nil || bytes.Contains(stored, []byte("boot blocks")) == encrypted {
			t.Fatalf("encrypted %v: the bucket has %q (%v)", encrypted, stored, err)
		}
	}
}
