package volumelog

import (
	"cmp"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// keySet holds the data keys of a volume and of its encrypted ancestors. It is immutable.
type keySet map[uuid.UUID]*format.DataKey

// keyRecord is a keySet wrapped by a master key. The highest revision counts.
type keyRecord struct {
	Volume    uuid.UUID `json:"volume"`
	Revision  uint64    `json:"revision"`
	MasterKey string    `json:"master_key"`
	Salt      []byte    `json:"salt"`
	Wrapped   []byte    `json:"wrapped"`
}

const keyEntryBytes = 16 + format.KeyBytes

func keyRecordPrefix(id uuid.UUID) string { return volumePrefix(id) + "keys/" }

func keyRecordKey(id uuid.UUID, revision uint64) string {
	return fmt.Sprintf("%s%016x", keyRecordPrefix(id), revision)
}

func (r *keyRecord) cipher(master MasterKey) cipher.AEAD {
	return format.NewGCM(format.Derive(master[:], r.Salt, "wrap "+keyRecordKey(r.Volume, r.Revision)))
}

func wrapKeys(id uuid.UUID, revision uint64, set keySet, master MasterKey) *keyRecord {
	r := &keyRecord{Volume: id, Revision: revision, MasterKey: master.ID(), Salt: make([]byte, format.SaltBytes)}
	rand.Read(r.Salt)
	var plain []byte
	for volume, key := range set {
		plain = append(append(plain, volume[:]...), key.Secret...)
	}
	r.Wrapped = r.cipher(master).Seal(nil, format.FrameNonce(0), plain, nil)
	return r
}

func (r *keyRecord) unwrap(ring *KeyRing) (keySet, error) {
	master, ok := ring.find(r.MasterKey)
	if !ok {
		return nil, fmt.Errorf("%w: volume %v needs master key %q (configured: %s); add that key to the configuration",
			ErrKeyMissing, r.Volume, r.MasterKey, cmp.Or(strings.Join(ring.IDs(), ", "), "none"))
	}
	set := keySet{}
	plain, err := r.cipher(master).Open(nil, format.FrameNonce(0), r.Wrapped, nil)
	for ; len(plain) >= keyEntryBytes; plain = plain[keyEntryBytes:] {
		set[uuid.UUID(plain)] = format.NewDataKey(plain[16:keyEntryBytes])
	}
	if err != nil || set[r.Volume] == nil {
		return nil, lostKeyRecord(r.Volume, "fails authentication")
	}
	return set, nil
}

// lostKeyRecord is not ErrCorrupt, because a reader must not skip objects for want of their key.
func lostKeyRecord(id uuid.UUID, why string) error {
	return fmt.Errorf("%w: the wrapped data key under %s %s; copy it back from a backup of the bucket", ErrKeyMissing, keyRecordPrefix(id), why)
}

func listKeyRevisions(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (all []uint64, err error) {
	err = eachPage(ctx, b, keyRecordPrefix(id), "", func(page []objectstore.Info) error {
		for _, o := range page {
			if n, ok := format.ParseHex(strings.TrimPrefix(o.Key, keyRecordPrefix(id))); ok && o.Key == keyRecordKey(id, n) {
				all = append(all, n)
			}
		}
		return nil
	})
	return all, err
}

// newestKeyRecord returns the volume's key record, or nil, and all revisions in ascending order.
func newestKeyRecord(ctx context.Context, b objectstore.Bucket, id uuid.UUID) (r *keyRecord, revisions []uint64, err error) {
	err = certainOf(func() (err error) { // a rotation may delete the listed revision
		if revisions, err = listKeyRevisions(ctx, b, id); err != nil || len(revisions) == 0 {
			return err
		}
		var found keyRecord
		newest := slices.Max(revisions)
		if err := readRecord(ctx, b, keyRecordKey(id, newest), magicKeys, &found); err != nil {
			return err
		}
		if found.Volume != id || found.Revision != newest {
			return corruptf("it is revision %d of volume %v", found.Revision, found.Volume)
		}
		r = &found
		return nil
	}, objectstore.ErrNotFound)
	if unreadable(err) {
		err = lostKeyRecord(id, fmt.Sprintf("is unreadable (%v)", err))
	}
	return r, revisions, err
}

// put stores the record. The error Is errTaken if another one has its revision.
func (r *keyRecord) put(ctx context.Context, b objectstore.Bucket) error {
	body, err := encodeRecord(magicKeys, r)
	if err != nil {
		return err
	}
	key := keyRecordKey(r.Volume, r.Revision)
	if err := putOnce(ctx, b, key, body); err != nil {
		return about("put", key, err)
	}
	return nil
}
