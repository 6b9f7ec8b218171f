package volumelog

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// A rotation at the former owner, to a key that the restoring site lacks, runs before each request
// of a restore. Either the restore is refused, or its site can read the volume after a restart.
func TestRestoreRacesRotation(t *testing.T) {
	restored := 0
	for n := 1; ; n++ {
		b, o := encryptedVolume(t)
		o.keys.ring.Set(formerMaster, testMaster)
		var rotation error
		site := &stalled{Bucket: b, n: n, meanwhile: func() { rotation = o.keys.Rotate(ctx, b, o.Term()) }}
		_, _, err := Restore(ctx, site, o.id, NewIdentity(uuid.New()), Replay{Keys: testKeys(o.id, true)})
		if site.n > 0 {
			break
		}
		if rotation != nil {
			wantErr(t, rotation, ErrFenced)
		}
		if errors.Is(err, ErrKeyMissing) {
			noError(t, rotation)
			noError(t, o.put(4, 4, 4)) // not fenced
			continue
		}
		noError(t, err)
		noError(t, testKeys(o.id, true).Load(ctx, b))
		if rotation == nil {
			restored++
		}
	}
	if restored == 0 {
		t.Error("no restore overtook a finished rotation")
	}
}

func TestRepairKeepsTheMasterKey(t *testing.T) {
	for name, c := range map[string]struct {
		harm     func(*memBucket, *owner)
		ring     []MasterKey
		replaced bool
		needs    MasterKey
	}{
		"intact":      {func(*memBucket, *owner) {}, []MasterKey{{2}, testMaster}, false, testMaster},
		"wrong ring":  {func(*memBucket, *owner) {}, []MasterKey{{2}}, false, testMaster},
		"missing":     {loseKey, []MasterKey{{2}, testMaster}, true, testMaster},
		"key retired": {loseKey, []MasterKey{{2}}, true, MasterKey{2}},
		"unfenced rotation of an older release": {func(b *memBucket, o *owner) {
			noError(t, NewKeys(o.id, NewKeyRing(formerMaster, testMaster), true).Rewrap(ctx, b))
		}, []MasterKey{{2}, testMaster}, true, testMaster},
		"another data key": {func(b *memBucket, o *owner) {
			noError(t, wrapKeys(o.id, 5, keySet{o.id: format.NewDataKey(make([]byte, format.KeyBytes))}, testMaster).put(ctx, b))
		}, []MasterKey{testMaster}, true, testMaster},
	} {
		t.Run(name, func(t *testing.T) {
			b, o := encryptedVolume(t)
			c.harm(b, o)
			o.keys.ring.Set(c.ring...)
			before := b.keys("keys/")
			if replaced, err := o.keys.Repair(ctx, b, o.Term()); err != nil || replaced != c.replaced || replaced == slices.Equal(before, b.keys("keys/")) {
				t.Fatalf("replaced %t: %v", replaced, err)
			}
			noError(t, Reader{Keys: NewKeys(o.id, NewKeyRing(c.needs), true)}.VerifyData(ctx, b, o.id, Position{Epoch: 1, Seq: 1}))
		})
	}
}

func TestOwnerCreatesNoSecondKey(t *testing.T) {
	b, o := encryptedVolume(t)
	loseKey(b, o)
	w := want(2, 1, 3)
	w.From, w.FromLSN = o.Uploaded().Position, 3
	for b, expected := range map[*memBucket]error{b: ErrKeyMissing, newMemBucket(): objectstore.ErrCorrupt} {
		before := b.keys("")
		_, _, err := Attach(ctx, b, o.id, w, Replay{Keys: testKeys(o.id, true)})
		if !errors.Is(err, expected) || !slices.Equal(before, b.keys("")) {
			t.Errorf("%v, want %v; the bucket holds %v", err, expected, b.keys(""))
		}
	}
}

// An owner that knew of no upload has started again in an emptied bucket, with a new data key.
func TestCopyKeepsTheKeyOfItsOwnLog(t *testing.T) {
	copied, first := encryptedVolume(t)
	again := attach3(t, newMemBucket(), first.id, true, true)
	wantErr(t, again.keys.SyncCopy(ctx, copied, Term{}), ErrBadCopy)
	noError(t, Reader{Keys: testKeys(first.id, true)}.VerifyData(ctx, copied, first.id, Position{Epoch: 1, Seq: 1}))
}

func loseKey(b *memBucket, o *owner) { b.set(keyRecordKey(o.id, 1), nil) }

// A node may already list the next master key first, while the others lack it.
func TestTakeoverDoesNotRotate(t *testing.T) {
	b, o := encryptedVolume(t)
	_, _, err := Attach(ctx, b, o.id, want(2, 1, 3), Replay{Keys: NewKeys(o.id, NewKeyRing(MasterKey{2}, testMaster), true)})
	noError(t, err)
	noError(t, testKeys(o.id, true).Load(ctx, b))
}
