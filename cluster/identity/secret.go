package identity

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/binary"
	"errors"
	"fmt"
	"log/slog"
)

// Secret is what all nodes of a cluster share, and nobody else: with it they keep other secrets in their common log. It prints as a placeholder.
type Secret []byte

// ErrSeal: the bytes were sealed for another place, with another secret, or not at all.
var ErrSeal = errors.New("identity: cannot decrypt sealed data")

// NewSecret makes a secret.
func NewSecret() Secret {
	s := make(Secret, 32)
	rand.Read(s)
	return s
}

// Format prints a placeholder whatever the verb.
func (Secret) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte("[secret]")) }

// LogValue implements slog.LogValuer with a placeholder.
func (Secret) LogValue() slog.Value { return slog.StringValue("[secret]") }

// Sealed bytes are a version, 1; a nonce of 12 bytes; AES-256-GCM, with the place as additional data.
const (
	sealVersion = 1
	nonceBytes  = 12
)

func (s Secret) keys() (cipher.AEAD, []byte, error) {
	if len(s) != 32 {
		return nil, nil, errors.New("identity: the cluster's secret has the wrong length")
	}
	keys, err := hkdf.Key(sha256.New, s, nil, "isergate seal 1", 64)
	if err != nil {
		return nil, nil, fmt.Errorf("identity: %w", err)
	}
	block, err := aes.NewCipher(keys[:32])
	if err != nil {
		return nil, nil, fmt.Errorf("identity: %w", err)
	}
	aead, err := cipher.NewGCM(block)
	return aead, keys[32:], err
}

// Seal encrypts bytes for one place, which is named by any text that is used for nothing else: they open there only. The nonce is a keyed hash of both: the
// same bytes in the same place are sealed the same, so that writing back what is there is no change. That they are the same is all that is seen.
func (s Secret) Seal(place string, plain []byte) ([]byte, error) {
	aead, mac, err := s.keys()
	if err != nil {
		return nil, err
	}
	h := hmac.New(sha256.New, mac)
	h.Write(binary.BigEndian.AppendUint64(nil, uint64(len(place))))
	h.Write([]byte(place))
	h.Write(plain)
	nonce := h.Sum(nil)[:nonceBytes]
	return aead.Seal(append([]byte{sealVersion}, nonce...), nonce, plain, []byte(place)), nil
}

// Open is the inverse of Seal. Its error is ErrSeal.
func (s Secret) Open(place string, sealed []byte) ([]byte, error) {
	aead, _, err := s.keys()
	if err != nil {
		return nil, err
	}
	if len(sealed) < 1+nonceBytes || sealed[0] != sealVersion {
		return nil, ErrSeal
	}
	plain, err := aead.Open(nil, sealed[1:1+nonceBytes], sealed[1+nonceBytes:], []byte(place))
	if err != nil {
		return nil, ErrSeal
	}
	return plain, nil
}
