package format

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"

	"github.com/google/uuid"
)

const (
	KeyBytes   = 32
	SaltBytes  = 32
	nonceBytes = 12
	tagBytes   = 16
)

// Infallible unwraps the result of a call that fails only for arguments that are constant here.
func Infallible[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// Derive returns an independent key for each salt and purpose.
func Derive(secret, salt []byte, purpose string) []byte {
	return Infallible(hkdf.Key(sha256.New, secret, salt, "isergate "+purpose, KeyBytes))
}

func NewGCM(key []byte) cipher.AEAD {
	return Infallible(cipher.NewGCM(Infallible(aes.NewCipher(key))))
}

func HMACSum(key, message []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(message)
	return mac.Sum(nil)
}

// DataKey is the secret of one volume, with the keys derived from it. It is immutable.
type DataKey struct {
	Secret   []byte
	ID       uint32 // a fingerprint, never 0
	metadata []byte // authenticates headers and manifests
	Content  []byte // hides the checksum of an object's plaintext
}

func NewDataKey(secret []byte) *DataKey {
	return &DataKey{
		Secret:   secret,
		ID:       max(le.Uint32(Derive(secret, nil, "data key id")), 1),
		metadata: Derive(secret, nil, "metadata"),
		Content:  Derive(secret, nil, "content"),
	}
}

// ObjectCipher returns the cipher of one object. The random salt makes its key unique, even where
// positions recur in copies of a bucket, so the frame index can serve as the nonce.
func (k *DataKey) ObjectCipher(id uuid.UUID, p Position, salt []byte) cipher.AEAD {
	name := le.AppendUint64(le.AppendUint64(id[:], p.Epoch), p.Seq)
	return NewGCM(Derive(k.Secret, salt, "object "+string(name)))
}

func FrameNonce(index int) []byte {
	nonce := make([]byte, nonceBytes)
	le.PutUint32(nonce, uint32(index))
	return nonce
}

// Signature lets a header or manifest be authenticated after it was decoded without a key.
type Signature struct {
	digest [sha256.Size]byte // of all bytes but the CRC and the MAC
	mac    [sha256.Size]byte
}

func signatureOf(b []byte) Signature {
	h := sha256.New()
	h.Write(b[:16])
	h.Write(b[20:MACAt])
	h.Write(b[keyIDAt:])
	return Signature{[sha256.Size]byte(h.Sum(nil)), [sha256.Size]byte(b[MACAt:])}
}

// sign sets the MAC of an encoded header or manifest.
func (k *DataKey) sign(b []byte) Signature {
	s := signatureOf(b)
	s.mac = [sha256.Size]byte(HMACSum(k.metadata, s.digest[:]))
	copy(b[MACAt:], s.mac[:])
	return s
}

func (k *DataKey) Signed(s Signature) bool {
	return hmac.Equal(s.mac[:], HMACSum(k.metadata, s.digest[:]))
}
