package volumelog

import (
	"errors"
	"maps"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/faulty"
	"github.com/isergate/isergate/objectstore/internal/format"
)

const manyTerms = 3 * keptRecords

// nextTerm fails an encrypted volume over. The new owner stores its settings and a write.
func nextTerm(t *testing.T, b *memBucket, o *owner) *owner {
	t.Helper()
	from, lsn, _ := o.Stored()
	w := want(o.Epoch()+1, o.Generation(), lsn)
	w.From, w.FromLSN = from, lsn
	replay := o.img.replay()
	replay.Keys = testKeys(o.id, true)
	next, _, err := Attach(ctx, b, o.id, w, replay)
	noError(t, err)
	next.SetEncoding(Encoding{Format: Format3})
	o = &owner{next, o.img, o.tag}
	o.record(t, Settings{Ack: "quorum"})
	o.puts(1)
	return o
}

// afterManyTerms returns the last owner of a volume that has checkpoints up to the given epoch.
func afterManyTerms(t *testing.T, lastCheckpoint uint64) (*memBucket, *owner) {
	b, o := encryptedVolume(t)
	o.record(t, Settings{Ack: "memory"})
	for o.Epoch() < manyTerms {
		if o = nextTerm(t, b, o); o.Epoch() <= lastCheckpoint {
			o.checkpoint()
		}
	}
	return b, o
}

func collectAll(b objectstore.Bucket, o *owner, snapshots ...Snapshot) (deleted []string, err error) {
	c := NewCollectorFor(b, o.id, o.Epoch(), o.Generation(), o.keys)
	s, err := c.Survey(ctx, snapshots)
	if err == nil {
		err = c.Delete(ctx, s, func(*StoredObject) bool { return true }, func(o *StoredObject) { deleted = append(deleted, o.Key) })
	}
	return deleted, err
}

func wantRecords(t *testing.T, b *memBucket, settings, keys int) {
	t.Helper()
	if s, k := b.keys("/settings/"), b.keys("/keys/"); len(s) != settings || len(k) != keys {
		t.Errorf("settings %v and keys %v, want %d and %d", s, k, settings, keys)
	}
}

// wantRestorable restores a copy of b with nothing but the master key.
func wantRestorable(t *testing.T, b *memBucket, id uuid.UUID) {
	t.Helper()
	copied := cloneBucket(b)
	if s, err := ReadSettings(ctx, copied, id); err != nil || s == nil || s.Ack != "quorum" || s.Outdated {
		t.Errorf("settings %+v, %v", s, err)
	}
	keys := testKeys(id, true)
	noError(t, keys.Load(ctx, copied))
	noError(t, CheckCopy(ctx, copied, id, Uploaded{}, DepthPayloads))
	_, _, err := Restore(ctx, copied, id, NewIdentity(uuid.New()), Replay{Keys: keys})
	noError(t, err)
}

func TestRecordsOfPastTermsAreCollected(t *testing.T) {
	anchor := Snapshot{ID: uuid.New(), Schedule: format.AnchorSchedule, Position: Position{Epoch: 3, Seq: 1}}
	for name, c := range map[string]struct {
		lastCheckpoint uint64
		snapshots      []Snapshot
		left           int
	}{
		"the newest stay":                 {manyTerms, nil, keptRecords},
		"the older checkpoint needs more": {5, nil, manyTerms - 3},
		"the history needs more":          {manyTerms, []Snapshot{anchor}, manyTerms - 2},
		"one checkpoint allows nothing":   {1, nil, manyTerms},
	} {
		t.Run(name, func(t *testing.T) {
			b, o := afterManyTerms(t, c.lastCheckpoint)
			_, err := collectAll(b, o, c.snapshots...)
			noError(t, err)
			wantRecords(t, b, c.left, c.left)
			wantRestorable(t, b, o.id)
		})
	}
}

func TestOldRecordsStayUnlessTheNewestReadsBack(t *testing.T) {
	unsteady(t)
	newest := func(b *memBucket, kind string) string { return slices.Max(b.keys(kind)) }
	replaceKey := func(b *memBucket, o *owner, set keySet, master MasterKey) {
		noError(t, wrapKeys(o.id, 2*manyTerms<<keyEpochShift, set, master).put(ctx, b))
	}
	for name, c := range map[string]struct {
		kind   string
		damage func(*memBucket, *owner)
	}{
		"corrupt settings": {"/settings/", func(b *memBucket, _ *owner) { b.set(newest(b, "/settings/"), []byte("corrupt")) }},
		"corrupt key":      {"/keys/", func(b *memBucket, _ *owner) { b.set(newest(b, "/keys/"), []byte("corrupt")) }},
		"misplaced key":    {"/keys/", func(b *memBucket, _ *owner) { b.set(newest(b, "/keys/"), b.body(slices.Min(b.keys("/keys/")))) }},
		"unknown master":   {"/keys/", func(b *memBucket, o *owner) { replaceKey(b, o, o.keys.loaded(), formerMaster) }},
		"another data key": {"/keys/", func(b *memBucket, o *owner) {
			replaceKey(b, o, keySet{o.id: format.NewDataKey(make([]byte, format.KeyBytes))}, testMaster)
		}},
		"no key loaded": {"/keys/", func(_ *memBucket, o *owner) { o.keys = nil }},
	} {
		t.Run(name, func(t *testing.T) {
			b, o := afterManyTerms(t, manyTerms)
			c.damage(b, o)
			before := len(b.keys(c.kind))
			if deleted, err := collectAll(b, o); err != nil || len(deleted) == 0 || len(b.keys(c.kind)) != before {
				t.Errorf("deleted %v: %v", deleted, err)
			}
		})
	}
}

func TestCollectionOfRecordsSurvivesAFailureAtAnyRequest(t *testing.T) {
	unsteady(t)
	for n, failed := 1, true; failed; n++ {
		b, o := afterManyTerms(t, manyTerms)
		b.failNth(n, objectstore.ErrUnknown)
		_, _ = collectAll(b, o)
		failed = b.total >= n
		b.failNth(0, nil)
		wantRestorable(t, b, o.id)
		_, err := collectAll(b, o)
		noError(t, err)
		wantRecords(t, b, keptRecords, keptRecords)
	}
}

// A former owner stalls before a request of its collection, while its successor rotates the master key,
// which leaves a single record.
func TestFormerOwnerCollectsNoRecordInUse(t *testing.T) {
	for n, reached := 1, true; reached; n++ {
		b, former := afterManyTerms(t, manyTerms)
		reached = false
		_, err := collectAll(&stalled{b, n, func() {
			o := nextTerm(t, b, former)
			noError(t, o.keys.Rotate(ctx, b, o.Term()))
			reached = true
		}}, former)
		if err != nil && !errors.Is(err, ErrFenced) {
			t.Fatalf("request %d: %v", n, err)
		}
		wantRestorable(t, b, former.id)
	}
}

func TestRecordsAreCollectedInAFullStore(t *testing.T) {
	b, o := afterManyTerms(t, manyTerms)
	_, err := collectAll(faulty.WithQuota(b, func() int64 { return 1 }), o)
	noError(t, err)
	wantRecords(t, b, keptRecords, keptRecords)
	wantRestorable(t, b, o.id)
}

func TestMirrorKeepsOldRecordsUnlessItsNewestReadsBack(t *testing.T) {
	unsteady(t)
	for kind, replace := range map[string]func(*memBucket, *owner, int) error{
		"/keys/": func(b *memBucket, o *owner, _ int) error { return o.keys.claim(ctx, b, o.Term()) },
		"/disk/": func(b *memBucket, o *owner, _ int) error { return o.Term().PutDisk(ctx, b, o.id, Disk{}) },
		"/unreadable/list/": func(_ *memBucket, o *owner, n int) error {
			return o.PutDamage(ctx, KnownDamage{Objects: map[Position]bool{{Epoch: 1, Seq: uint64(n)}: true}})
		},
	} {
		t.Run(kind, func(t *testing.T) {
			source, o := afterManyTerms(t, manyTerms)
			noError(t, replace(source, o, 1))
			copied := cloneBucket(source)
			noError(t, replace(source, o, 2))
			maps.Copy(copied.objs, source.objs)
			all := copied.keys(kind)
			slices.Sort(all)
			old, newest := all[:len(all)-1], all[len(all)-1]
			noError(t, source.Delete(ctx, old...))

			pair := &Pair{From: source, To: copied}
			for _, body := range [][]byte{[]byte("corrupt"), copied.body(slices.Min(copied.keys("/settings/")))} {
				copied.set(newest, body)
				needed, err := pair.Delete(ctx, o.id, old)
				if err != nil || len(old) == 0 || !slices.Equal(needed, old) || len(copied.keys(kind)) != len(all) {
					t.Fatalf("of %v, the copy needs %v and has %v: %v", old, needed, copied.keys(kind), err)
				}
			}
			copied.set(newest, source.body(newest))
			if needed, err := pair.Delete(ctx, o.id, old); err != nil || len(needed) > 0 || !slices.Equal(copied.keys(kind), []string{newest}) {
				t.Errorf("the repaired copy needs %v and has %v: %v", needed, copied.keys(kind), err)
			}
		})
	}
}

func TestMirrorKeepsTheSettingsThatItsOwnRootsNeed(t *testing.T) {
	source, o := afterManyTerms(t, 5)
	copied := cloneBucket(source)
	for range 2 {
		o.puts(1)
		o.checkpoint()
	}
	deleted, err := collectAll(source, o)
	noError(t, err)
	pair := &Pair{From: source, To: copied}
	needed, err := pair.Delete(ctx, o.id, deleted)
	noError(t, err)
	wantRecords(t, copied, manyTerms-3, keptRecords)
	wantRestorable(t, copied, o.id)

	maps.Copy(copied.objs, source.objs)
	if needed, err = pair.Delete(ctx, o.id, needed); err != nil || len(needed) > 0 {
		t.Errorf("the updated copy needs %v: %v", needed, err)
	}
	wantRecords(t, copied, keptRecords, keptRecords)
	wantRestorable(t, copied, o.id)
}
