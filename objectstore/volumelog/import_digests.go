package volumelog

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// UnfinishedImportSchedule marks the snapshots that exist only while a pass of an import changes the
// volume. A state of the log that has one is not a whole disk.
const UnfinishedImportSchedule = "volume:import-unfinished"

// MarksUnfinishedImport reports whether s has UnfinishedImportSchedule.
func MarksUnfinishedImport(s Snapshot) bool {
	return !s.Deleted && s.Schedule == UnfinishedImportSchedule
}

// A digest object is stored at import/NAME, at format level 6. The payload of an encrypted volume is
// sealed with AES-256-GCM, under a key derived from the data key and the salt.
//
//	envelope "ISERGDIG" | volume: 16 | name: 16 | salt: 32 | zeros up to HeaderFixed | payload
const (
	magicDigests   = "ISERGDIG"
	maxDigestBytes = 16 << 20
	digestSaltAt   = format.EnvelopeBytes + 32
	digestHead     = max(digestSaltAt+32, format.HeaderFixed)
)

func digestPrefix(id uuid.UUID) string { return volumePrefix(id) + "import/" }

// ErrNoDigests means that a digest object is missing or corrupt.
var ErrNoDigests = errors.New("the import's digests are missing or corrupt")

// DigestStore holds the immutable objects in which an import keeps the digests of a volume's blocks.
// No restore needs them, and a purge deletes them.
type DigestStore struct {
	Bucket objectstore.Bucket
	Volume uuid.UUID
	Keys   *Keys
}

// Put stores an object under a name that was never used.
func (s DigestStore) Put(ctx context.Context, name uuid.UUID, payload []byte) error {
	b := make([]byte, digestHead)
	copy(b[format.EnvelopeBytes:], slices.Concat(s.Volume[:], name[:]))
	rand.Read(b[digestSaltAt : digestSaltAt+32])
	aead, err := s.cipher(ctx, b)
	if err != nil {
		return err
	} else if aead != nil {
		payload = aead.Seal(nil, make([]byte, aead.NonceSize()), payload, nil)
	}
	key := digestPrefix(s.Volume) + name.String()
	if err := putOnce(ctx, steady(s.Bucket), key, format.SealEnvelope(append(b, payload...), magicDigests, Format3)); err != nil {
		return about("put", key, err)
	}
	return nil
}

// Get returns the payload of an object, or ErrNoDigests.
func (s DigestStore) Get(ctx context.Context, name uuid.UUID) ([]byte, error) {
	key := digestPrefix(s.Volume) + name.String()
	b, err := steady(s.Bucket).Get(ctx, key, maxDigestBytes)
	if unreadable(err) || errors.Is(err, objectstore.ErrTooLarge) || errors.Is(err, objectstore.ErrArchived) {
		return nil, fmt.Errorf("%w: %v", ErrNoDigests, err)
	} else if err != nil {
		return nil, about("read", key, err)
	}
	b, err = format.UnsealWhole(b, magicDigests, maxDigestBytes)
	if err != nil || len(b) < digestHead || !bytes.HasPrefix(b[format.EnvelopeBytes:], slices.Concat(s.Volume[:], name[:])) {
		return nil, fmt.Errorf("%w: %s", ErrNoDigests, key)
	}
	aead, err := s.cipher(ctx, b)
	if aead == nil {
		return b[digestHead:], err
	}
	if b, err = aead.Open(nil, make([]byte, aead.NonceSize()), b[digestHead:], nil); err != nil {
		return nil, fmt.Errorf("%w: %s fails authentication", ErrNoDigests, key)
	}
	return b, nil
}

// cipher returns nil unless the volume is encrypted. Its key depends on the object's name and salt.
func (s DigestStore) cipher(ctx context.Context, head []byte) (cipher.AEAD, error) {
	key, err := s.Keys.forWriting(ctx, s.Bucket, s.Volume)
	if key == nil {
		return nil, err
	}
	return format.NewGCM(format.Derive(key.Secret, head[format.EnvelopeBytes:digestHead], "import digests")), nil
}

// DeleteExcept deletes all objects but the named ones.
func (s DigestStore) DeleteExcept(ctx context.Context, keep map[uuid.UUID]bool) error {
	b, prefix := steady(s.Bucket), digestPrefix(s.Volume)
	return eachPage(ctx, b, prefix, "", func(page []objectstore.Info) error {
		var dead []string
		for _, o := range page {
			if name, _ := uuid.Parse(strings.TrimPrefix(o.Key, prefix)); !keep[name] {
				dead = append(dead, o.Key)
			}
		}
		return deleteKeys(ctx, b, dead)
	})
}
