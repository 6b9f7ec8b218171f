package volumelog

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

func encryptedVolume(t *testing.T) (*memBucket, *owner) {
	b := newMemBucket()
	o := attach3(t, b, uuid.New(), true, true)
	o.puts(2)
	o.checkpoint()
	o.puts(1)
	return b, o
}

func TestKeyIsCheckedBeforeFencing(t *testing.T) {
	b, o := encryptedVolume(t)
	refused := func(keys *Keys) {
		t.Helper()
		before := b.keys("")
		_, _, attachErr := Attach(ctx, b, o.id, want(2, 1, 3), Replay{Keys: keys})
		_, _, restoreErr := RestoreWith(ctx, b, o.id, NewIdentity(uuid.New()), Replay{Keys: keys}, RestoreOptions{AllowLoss: true})
		for _, err := range []error{attachErr, restoreErr} {
			if !errors.Is(err, ErrKeyMissing) || errors.Is(err, objectstore.ErrCorrupt) || !slices.Equal(before, b.keys("")) {
				t.Fatalf("%v; keys %v", err, b.keys(""))
			}
		}
	}
	refused(nil)
	refused(NewKeys(o.id, nil, true))
	refused(NewKeys(o.id, NewKeyRing(MasterKey{2}), false))
	for _, record := range [][]byte{nil, []byte("damaged")} {
		b.set(keyRecordKey(o.id, 1), record)
		refused(testKeys(o.id, true))
		wantErr(t, CheckCopy(ctx, b, o.id, o.Uploaded(), DepthTail), ErrBadCopy)
		if info, err := Inspect(ctx, b, o.id, false); err != nil || len(info.Damaged) != 1 {
			t.Errorf("damage %v, %v", info.Damaged, err)
		}
		noError(t, o.keys.Rewrap(ctx, b)) // the owner still has the key
		noError(t, Reader{Keys: testKeys(o.id, true)}.VerifyData(ctx, b, o.id, Position{Epoch: 1, Seq: 1}))
	}
}

func TestEncryptedVolumeIsManagedWithoutItsKey(t *testing.T) {
	b, o := encryptedVolume(t)
	copied := newMemBucket()
	_, err := CatchUp(ctx, b, copied, o.id, Position{})
	noError(t, err)
	noError(t, CheckCopy(ctx, copied, o.id, o.Uploaded(), DepthPayloads))
	for _, ring := range []*KeyRing{nil, NewKeyRing(MasterKey{2}), o.keys.ring} {
		all, err := ListWith(ctx, copied, true, ring)
		noError(t, err)
		if v := all[0]; v.Err != nil || len(v.Damaged) > 0 || v.LSN != 3 || v.MasterKey != testMaster.ID() || v.Authenticated != (ring == o.keys.ring) {
			t.Errorf("keys %v: %+v", ring.IDs(), v)
		}
	}
	_, err = PurgeOwned(ctx, b, o.id, Owner{Nodes: []uuid.UUID{o.writer.Node}})
	if err != nil || len(b.keys("keys/")) > 0 {
		t.Errorf("purge left %v: %v", b.keys(""), err)
	}
}

// The changes come with valid checksums, so only authentication finds them.
func TestChangedMetadataFailsAuthentication(t *testing.T) {
	rename := func(b []byte) { b[160] ^= 1 }
	unsign := func(b []byte) {
		b[format.FeaturesAt] &^= byte(FeatureEncrypted)
		clear(b[format.MACAt:format.RecordBytesAt])
	}
	for _, dir := range []string{"log/", "checkpoint/"} {
		for i, change := range []func([]byte){rename, unsign} {
			b, o := encryptedVolume(t)
			key := slices.Max(b.keys(dir))
			b.set(key, reseal(b.body(key), change))
			for _, keys := range []*Keys{nil, testKeys(o.id, false)} {
				v, err := Reader{Keys: keys}.Inspect(ctx, b, o.id, false)
				noError(t, err)
				if found := v.Err != nil || len(v.Damaged) > 0; found != (keys != nil) {
					t.Errorf("change %d of %s, with key %t: %+v", i, key, keys != nil, v)
				}
			}
		}
	}
}

func TestRotationSurvivesAFailureAtAnyRequest(t *testing.T) {
	unsteady(t)
	for n := 1; n <= 8; n++ {
		b, o := encryptedVolume(t)
		read := func(masters ...MasterKey) error {
			return Reader{Keys: NewKeys(o.id, NewKeyRing(masters...), true)}.VerifyData(ctx, b, o.id, Position{Epoch: 1, Seq: 1})
		}
		o.keys.ring.Set(MasterKey{2}, testMaster)
		b.failNth(n, objectstore.ErrUnsupported)
		if err := o.keys.Rewrap(ctx, b); n == 1 && err == nil || n == 8 && err != nil {
			t.Fatalf("request %d does not bound the rotation: %v", n, err)
		}
		b.failNth(0, nil)
		noError(t, read(MasterKey{2}, testMaster))
		noError(t, NewKeys(o.id, o.keys.ring, true).Rewrap(ctx, b))
		noError(t, read(MasterKey{2}))
		wantErr(t, read(testMaster), ErrKeyMissing)
		if keys := b.keys("keys/"); len(keys) != 1 {
			t.Errorf("request %d: records %v", n, keys)
		}
	}
}

// An owner stalls before it stores a new data key. Its successor creates one and may rotate it.
func TestLateKeyRecordDoesNotCount(t *testing.T) {
	b, o := encryptedVolume(t)
	for _, master := range []MasterKey{testMaster, {2}} {
		o.keys.ring.Set(master, testMaster)
		noError(t, o.keys.Rewrap(ctx, b))
		stalled := NewKeys(o.id, o.keys.ring, true)
		noError(t, stalled.store(ctx, b, 1, keySet{o.id: format.NewDataKey(make([]byte, format.KeyBytes))}))
		noError(t, Reader{Keys: stalled}.VerifyData(ctx, b, o.id, Position{Epoch: 1, Seq: 1}))
	}
}

func FuzzKeyRecord(f *testing.F) {
	id, key := uuid.UUID{1}, format.NewDataKey(make([]byte, format.KeyBytes))
	body, err := encodeRecord(magicKeys, wrapKeys(id, 1, keySet{id: key}, testMaster))
	noError(f, err)
	f.Add(body)
	f.Fuzz(func(t *testing.T, body []byte) {
		b, keys := newMemBucket(), testKeys(id, true)
		b.set(keyRecordKey(id, 1), resealed(body))
		if err := keys.Load(ctx, b); err != nil && !errors.Is(err, ErrKeyMissing) && !errors.Is(err, ErrVersion) {
			t.Fatal(err)
		}
		if keys.Loaded() && keys.loaded()[id].ID != key.ID {
			t.Fatal("another key was unwrapped")
		}
	})
}
