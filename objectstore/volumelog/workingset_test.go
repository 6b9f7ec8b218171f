package volumelog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/internal/format"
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
		first := WorkingSetStore{Bucket: b, Volume: id, Snapshot: uuid.New(), Keys: NewKeys(uuid.New(), ring, true)}
		second := WorkingSetStore{Bucket: b, Volume: id, Snapshot: first.Snapshot, Keys: NewKeys(uuid.New(), ring, true)}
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

// listFaults are the ways in which a stored list becomes unusable.
var listFaults = map[string]func(*memBucket, workingSetKey){
	"flipped bit": func(b *memBucket, k workingSetKey) { b.objs[k.String()][format.HeaderFixed] ^= 1 },
	"truncated":   func(b *memBucket, k workingSetKey) { b.set(k.String(), []byte("ISERG")) },
	"oversized":   func(b *memBucket, k workingSetKey) { b.set(k.String(), make([]byte, k.sidecar().limit+1)) },
	"another revision": func(b *memBucket, k workingSetKey) {
		b.set(k.String(), workingSetKey{k.workingSetID, 1}.sidecar().encode(nil, []byte("old")))
	},
	"archived": func(b *memBucket, k workingSetKey) {
		b.hook = func(_, key string) error {
			if key == k.String() {
				return objectstore.ErrArchived
			}
			return nil
		}
	},
}

func TestUnusableWorkingSetHarmsNothing(t *testing.T) {
	for name, damage := range listFaults {
		t.Run(name, func(t *testing.T) {
			b, id := mirrorSource(t)
			s, copied := WorkingSetStore{Bucket: b, Volume: id}, WorkingSetStore{Bucket: newMemBucket(), Volume: id}
			update := func() {
				if err := runMirror(t, &Copier{From: b, To: copied.Bucket, Recheck: true}); err != nil {
					t.Fatal(err)
				}
			}
			good := storeList(t, s, "good")
			update()
			bad := storeList(t, s, "bad")
			damage(b, bad)
			wantList(t, s, "", bad.revision)
			update()
			wantList(t, copied, "good", good.revision)
			if info, err := Inspect(ctx, b, id, true); err != nil || info.Err != nil || info.CorruptGarbage+len(info.Obstacles) > 0 {
				t.Fatalf("verified as %+v (%v)", info, err)
			}
			restore(t, b, id, "b")
			next := storeList(t, s, "next")
			update()
			if got, err := listWorkingSets(ctx, copied.Bucket, id); len(got) != 1 || got[0] != next {
				t.Fatalf("the copy has %v (%v), want %v", got, err, next)
			}
		})
	}
}

func TestEncryptedVolumeRefusesPlainWorkingSet(t *testing.T) {
	s := WorkingSetStore{Bucket: newMemBucket(), Volume: uuid.New()}
	k := storeList(t, s, "a list that no data key has sealed")
	s.Keys = NewKeys(s.Volume, NewKeyRing(MasterKey{1}), true)
	if err := s.Keys.Prepare(ctx, s.Bucket, Position{}); err != nil {
		t.Fatal(err)
	}
	wantList(t, s, "", k.revision)
}

// beforeList calls do before each put, and each get of a list.
type beforeList struct {
	objectstore.Bucket
	do func()
}

func (b beforeList) Get(ctx context.Context, key string, limit int64) ([]byte, error) {
	if WorkingSetOf(key) != uuid.Nil {
		b.do()
	}
	return b.Bucket.Get(ctx, key, limit)
}

func (b beforeList) PutIfAbsent(ctx context.Context, key string, body []byte) error {
	b.do()
	return b.Bucket.PutIfAbsent(ctx, key, body)
}

func TestWorkingSetIsReplacedConcurrently(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b, id := mirrorSource(t)
		other := WorkingSetStore{Bucket: b, Volume: id}
		racing := func() WorkingSetStore {
			return WorkingSetStore{Bucket: beforeList{b, sync.OnceFunc(func() { storeList(t, other, "other") })}, Volume: id}
		}
		k := storeList(t, racing(), "ours")
		wantList(t, other, "ours", k.revision)
		wantList(t, racing(), "other", k.revision+1)
		to := newMemBucket()
		if err := runMirror(t, &Copier{From: racing().Bucket, To: to}); err != nil || !sameBuckets(b, to) {
			t.Fatalf("the copy has %v (%v)", to.keys(workingSetsPrefix), err)
		}
	})
}

func TestWorkingSetOnARestrictedStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const stores = 2 * workingSetPage
		mem := newMemBucket()
		b := faulty.Wrap(mem)
		s := WorkingSetStore{Bucket: b, Volume: uuid.New()}
		b.Add(faulty.Fault{Op: objectstore.OpDelete, Err: objectstore.ErrDenied})
		var k workingSetKey
		for i := range stores {
			k = storeList(t, s, fmt.Sprint(i))
		}
		if lists, puts := b.Calls(objectstore.OpList), b.Calls(objectstore.OpPut); lists != stores || puts != stores {
			t.Errorf("%d stores took %d listings and %d puts", stores, lists, puts)
		}
		b.Clear()
		b.Add(faulty.Fault{Op: objectstore.OpPut, Err: objectstore.ErrFull})
		if _, err := s.Store(ctx, nil); !errors.Is(err, objectstore.ErrFull) {
			t.Errorf("a full store: %v", err)
		}
		wantList(t, s, fmt.Sprint(stores-1), k.revision)
		b.Clear()
		for range 3 {
			k = storeList(t, s, "")
		}
		if keys := mem.keys(""); len(keys) != 1 {
			t.Errorf("old revisions stay: %v", keys)
		}
		mem.set(k.String(), nil)
		time.Sleep(time.Minute)
		if next := storeList(t, s, ""); next.revision <= k.revision {
			t.Errorf("revision %d follows the lost %d", next.revision, k.revision)
		}
	})
}

func TestFormerOwnerStoresNoWorkingSet(t *testing.T) {
	b, id, former, current := twoOwners(t)
	wantFenced := func(term Term) {
		t.Helper()
		if _, err := (WorkingSetStore{Bucket: b, Volume: id, Term: term}).Store(ctx, nil); !errors.Is(err, ErrFenced) {
			t.Errorf("term %+v: %v", term, err)
		}
	}
	storeList(t, WorkingSetStore{Bucket: b, Volume: id, Term: current.Term()}, "current")
	wantFenced(former.Term())
	if _, err := PurgeOwned(ctx, b, id, current.claim()); err != nil {
		t.Fatal(err)
	}
	wantFenced(current.Term())
	if keys := b.keys(workingSetsPrefix); len(keys) > 0 {
		t.Errorf("the purge has left %v", keys)
	}
}

func TestLateWorkingSetIsNoVolume(t *testing.T) {
	b, id, e := notedPurge(t)
	s := WorkingSetStore{Bucket: b, Volume: id}
	storeList(t, s, "after the purge")
	if r, err := ReadRemains(ctx, b, id); err != nil || r.Unfinished {
		t.Errorf("the purge reads as %+v (%v)", r, err)
	}
	if err := e.Run(ctx); err != nil || len(b.keys("")) > 0 {
		t.Errorf("the expiry has left %v (%v)", b.keys(""), err)
	}
	storeList(t, s, "after the expiry")
	found, err := Exists(ctx, b, id)
	if ids, failed := ListIDs(ctx, b); found || len(ids) > 0 || err != nil || failed != nil {
		t.Errorf("exists %v (%v), listed %v (%v)", found, err, ids, failed)
	}
}

func FuzzWorkingSet(f *testing.F) {
	seed := workingSetKey{workingSetID{volume: uuid.Max}, 7}
	secret := format.NewDataKey(make([]byte, format.KeyBytes))
	f.Add(seed.String(), seed.sidecar().encode(secret, []byte("list")))
	f.Fuzz(func(t *testing.T, key string, object []byte) {
		volume := WorkingSetOf(key)
		k, ok := parseWorkingSetKey(key)
		if ok && (k.String() != key || volume != k.volume) {
			t.Errorf("%q reads as %v of volume %v", key, k, volume)
		}
		if len(object) >= format.HeaderFixed {
			object = format.SealEnvelope(bytes.Clone(object), magicWorkingSet, Format3)
		}
		if got, err := k.sidecar().decode(secret, object); err == nil && (k != seed || string(got) != "list") {
			t.Errorf("%v authenticates with %q", k, got)
		}
	})
}
