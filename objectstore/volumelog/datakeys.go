package volumelog

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// Keys holds the data keys of one volume, and loads them from the bucket on first use. With a nil
// Keys, readers check checksums only and cannot decrypt. Safe for concurrent use.
type Keys struct {
	id        uuid.UUID
	ring      *KeyRing
	encrypted atomic.Bool
	set       atomic.Pointer[keySet]
	master    atomic.Pointer[string]

	unwrappedBy atomic.Pointer[string] // master key of the last good record; set before set is
	written     keyRevisions
}

// NewKeys returns the keys of a volume. With encrypt, readers refuse unauthenticated objects, and
// Attach creates the data key of a new volume. Without it, the bucket decides.
func NewKeys(id uuid.UUID, ring *KeyRing, encrypt bool) *Keys {
	k := &Keys{id: id, ring: ring, written: keyRevisions{turn: make(chan struct{}, 1)}}
	k.encrypted.Store(encrypt)
	return k
}

// Encrypted reports whether the volume is known to be encrypted.
func (k *Keys) Encrypted() bool { return k != nil && k.encrypted.Load() }

// Loaded reports whether the data keys have been unwrapped.
func (k *Keys) Loaded() bool { return k.loaded() != nil }

// MasterKey returns the ID of the master key that wrapped the data keys when they were last read.
func (k *Keys) MasterKey() string {
	if k == nil || k.master.Load() == nil {
		return ""
	}
	return *k.master.Load()
}

func (k *Keys) loaded() keySet {
	if k == nil || k.set.Load() == nil {
		return nil
	}
	return *k.set.Load()
}

// Load unwraps the data keys if the bucket has any and they are not loaded yet. It writes nothing.
// The error Is ErrKeyMissing or the store's.
func (k *Keys) Load(ctx context.Context, b objectstore.Bucket) error {
	if k == nil || k.Loaded() {
		return nil
	}
	r, _, err := newestKeyRecord(ctx, steady(b), k.id)
	if r == nil {
		return err
	}
	return k.adopt(r)
}

// adopt unwraps a record. Loaded keys never change, so a record with other keys is an error.
func (k *Keys) adopt(r *keyRecord) error {
	k.encrypted.Store(true)
	k.master.Store(&r.MasterKey)
	set, err := r.unwrap(k.ring)
	if err != nil {
		return err
	}
	k.unwrappedBy.Store(&r.MasterKey)
	if !k.set.CompareAndSwap(nil, &set) && !slices.Equal(k.loaded()[k.id].Secret, set[k.id].Secret) {
		return lostKeyRecord(k.id, "is not the one in use")
	}
	return nil
}

// Prepare is Create for an owner that knows the log up to stored, and does nothing without
// encryption. It creates no key once an object is known, because an emptied bucket has no log either.
func (k *Keys) Prepare(ctx context.Context, b objectstore.Bucket, stored Position) error {
	switch {
	case !k.Encrypted():
		return nil
	case stored.IsZero() || k.Loaded():
		return k.Create(ctx, b, nil)
	}
	return k.Load(ctx, b)
}

// Create loads the data keys, or stores a new one if the volume has no log yet. A clone also gets
// copies of the keys of its parent, which is nil for other volumes. Concurrent callers agree.
func (k *Keys) Create(ctx context.Context, b objectstore.Bucket, parent *Keys) error {
	b = steady(b)
	r, _, err := newestKeyRecord(ctx, b, k.id)
	switch {
	case errors.Is(err, ErrKeyMissing) && k.Loaded():
		return nil // the next epoch stores its own record
	case err != nil:
		return err
	case r != nil && k.Loaded():
		k.master.Store(&r.MasterKey)
		return nil
	case r != nil:
		return k.adopt(r)
	case k.Loaded():
		return k.store(ctx, b, 1, k.loaded())
	}
	if open, err := nextOpen(ctx, b, k.id, 0); err != nil {
		return err
	} else if open != nil { // the key is lost, or another owner has just stored it
		_, err := k.of(ctx, b, k.id)
		return err
	}
	secret := make([]byte, format.KeyBytes)
	rand.Read(secret)
	set := keySet{k.id: format.NewDataKey(secret)}
	if err := parent.Load(ctx, b); err != nil {
		return err
	} else if parent.Encrypted() && !parent.Loaded() {
		return lostKeyRecord(parent.id, "is missing")
	}
	maps.Copy(set, parent.loaded())
	return k.store(ctx, b, 1, set)
}

// store wraps set with the current master key, and adopts the record that counts afterwards.
func (k *Keys) store(ctx context.Context, b objectstore.Bucket, revision uint64, set keySet) error {
	masters := k.ring.all()
	if len(masters) == 0 {
		return fmt.Errorf("%w: volume %v is encrypted, and no master key is configured", ErrKeyMissing, k.id)
	}
	if err := wrapKeys(k.id, revision, set, masters[0]).put(ctx, b); err != nil && !errors.Is(err, errTaken) {
		return err
	}
	r, _, err := newestKeyRecord(ctx, b, k.id)
	if err != nil {
		return err
	}
	if r == nil || r.Revision < revision {
		return fmt.Errorf("%w: %s is not listed yet", objectstore.ErrUnknown, keyRecordKey(k.id, revision))
	}
	return k.adopt(r)
}

// of returns the data key of the volume or of one of its ancestors.
func (k *Keys) of(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*format.DataKey, error) {
	if err := k.Load(ctx, b); err != nil {
		return nil, err
	}
	if key := k.loaded()[id]; key != nil {
		return key, nil
	}
	if k == nil || k.Loaded() {
		return nil, fmt.Errorf("%w: volume %v is encrypted", ErrKeyMissing, id)
	}
	return nil, lostKeyRecord(k.id, "is missing")
}

// forWriting returns the key for new objects of the volume, or nil if it is not encrypted.
func (k *Keys) forWriting(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (*format.DataKey, error) {
	if !k.Encrypted() {
		return nil, nil
	}
	return k.of(ctx, b, id)
}

// authenticate checks the header or manifest with the given name, which belongs to volume id.
func (k *Keys) authenticate(ctx context.Context, b objectstore.Bucket, id uuid.UUID, name string, keyID uint32, s format.Signature) error {
	if k == nil || keyID == 0 && !k.Encrypted() {
		return nil
	}
	if keyID == 0 {
		if id != k.id { // an ancestor may be unencrypted
			if _, err := k.of(ctx, b, k.id); err != nil || k.loaded()[id] == nil {
				return err
			}
		}
		return corruptf("%s is not authenticated, but the volume is encrypted", name)
	}
	key, err := k.of(ctx, b, id)
	if err == nil && !key.Signed(s) {
		return corruptf("%s fails authentication", name)
	}
	return err
}

// authenticateHeader accepts any fence: fences hold no data, and a purge puts them without a key.
func (k *Keys) authenticateHeader(ctx context.Context, b objectstore.Bucket, h *Header) error {
	if h.Kind == KindFence {
		return nil
	}
	return k.authenticate(ctx, b, h.Volume, LogKey(h.Volume, h.Position()), h.KeyID, format.SealingOf(h).Signature)
}

func (k *Keys) authenticateManifest(ctx context.Context, b objectstore.Bucket, m *Manifest) error {
	return k.authenticate(ctx, b, m.Volume, m.Key(), m.KeyID, format.SumsOf(m).Signature)
}
