package volumelog

import (
	"bytes"
	"context"
	"crypto/cipher"
	"crypto/rand"
	"errors"
	"slices"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/internal/format"
)

// A sidecar is an opaque payload that belongs to a volume, and that no restore needs. With a data
// key, the payload is sealed with AES-256-GCM, under a key derived from the name and the salt.
//
//	envelope | name | salt: 32 | zeros up to HeaderFixed | payload
type sidecar struct {
	magic   string
	purpose string // of the derived key
	limit   int    // of the object, in bytes
	key     string
	name    []byte // binds the content to key
}

// sidecarOverhead is the size of the head and the GCM tag.
const sidecarOverhead = format.HeaderFixed + 16

// unusableSidecar reports whether reading the object again would fail in the same way.
func unusableSidecar(err error) bool {
	return unreadable(err) || errors.Is(err, objectstore.ErrTooLarge) || errors.Is(err, objectstore.ErrArchived)
}

func (s sidecar) cipher(secret *format.DataKey, object []byte) cipher.AEAD {
	return format.NewGCM(format.Derive(secret.Secret, object[format.EnvelopeBytes:format.HeaderFixed], s.purpose))
}

func (s sidecar) encode(secret *format.DataKey, payload []byte) []byte {
	b := make([]byte, format.HeaderFixed)
	saltAt := format.EnvelopeBytes + copy(b[format.EnvelopeBytes:], s.name)
	rand.Read(b[saltAt : saltAt+format.SaltBytes])
	if secret != nil {
		payload = s.cipher(secret, b).Seal(nil, format.FrameNonce(0), payload, nil)
	}
	return format.SealEnvelope(slices.Concat(b, payload), s.magic, Format3)
}

// decode returns the payload, or an error that Is ErrCorrupt. Without a secret, it checks only the
// checksum and the name.
func (s sidecar) decode(secret *format.DataKey, b []byte) ([]byte, error) {
	b, err := format.UnsealWhole(b, s.magic, s.limit)
	if err != nil || len(b) < format.HeaderFixed || !bytes.HasPrefix(b[format.EnvelopeBytes:], s.name) {
		return nil, corruptf("%s has an invalid header or checksum", s.key)
	}
	if secret == nil {
		return b[format.HeaderFixed:], nil
	}
	if b, err = s.cipher(secret, b).Open(nil, format.FrameNonce(0), b[format.HeaderFixed:], nil); err != nil {
		return nil, corruptf("%s fails authentication", s.key)
	}
	return b, nil
}

func (s sidecar) put(ctx context.Context, b objectstore.Bucket, secret *format.DataKey, payload []byte) error {
	if err := putOnce(ctx, steady(b), s.key, s.encode(secret, payload)); err != nil {
		return about("put", s.key, err)
	}
	return nil
}

func (s sidecar) get(ctx context.Context, b objectstore.Bucket, secret *format.DataKey) ([]byte, error) {
	object, err := steady(b).Get(ctx, s.key, int64(s.limit))
	if err != nil {
		return nil, about("read", s.key, err)
	}
	return s.decode(secret, object)
}
