package volumelog

import (
	"crypto/aes"
	"crypto/cipher"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"

	"github.com/google/uuid"
)

const (
	keyBytes   = 32
	saltBytes  = 32
	nonceBytes = 12
	tagBytes   = 16
)

// infallible unwraps the result of a call that fails only for arguments that are constant here.
func infallible[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}

// derive returns an independent key for each salt and purpose.
func derive(secret, salt []byte, purpose string) []byte {
	return infallible(hkdf.Key(sha256.New, secret, salt, "isergate "+purpose, keyBytes))
}

func newGCM(key []byte) cipher.AEAD {
	return infallible(cipher.NewGCM(infallible(aes.NewCipher(key))))
}

func hmacSum(key, message []byte) []byte {
	mac := hmac.New(sha256.New, key)
	mac.Write(message)
	return mac.Sum(nil)
}

// dataKey is the secret of one volume, with the keys derived from it. It is immutable.
type dataKey struct {
	secret   []byte
	id       uint32 // a fingerprint, never 0
	metadata []byte // authenticates headers and manifests
	content  []byte // hides the checksum of an object's plaintext
}

func newDataKey(secret []byte) *dataKey {
	return &dataKey{
		secret:   secret,
		id:       max(le.Uint32(derive(secret, nil, "data key id")), 1),
		metadata: derive(secret, nil, "metadata"),
		content:  derive(secret, nil, "content"),
	}
}

// objectCipher returns the cipher of one object. The random salt makes its key unique, even where
// positions recur in copies of a bucket, so the frame index can serve as the nonce.
func (k *dataKey) objectCipher(id uuid.UUID, p Position, salt []byte) cipher.AEAD {
	name := le.AppendUint64(le.AppendUint64(id[:], p.Epoch), p.Seq)
	return newGCM(derive(k.secret, salt, "object "+string(name)))
}

func frameNonce(index int) []byte {
	nonce := make([]byte, nonceBytes)
	le.PutUint32(nonce, uint32(index))
	return nonce
}

// signature lets a header or manifest be authenticated after it was decoded without a key.
type signature struct {
	digest [sha256.Size]byte // of all bytes but the CRC and the MAC
	mac    [sha256.Size]byte
}

func signatureOf(b []byte) signature {
	h := sha256.New()
	h.Write(b[:16])
	h.Write(b[20:macAt])
	h.Write(b[keyIDAt:])
	return signature{[sha256.Size]byte(h.Sum(nil)), [sha256.Size]byte(b[macAt:])}
}

// sign sets the MAC of an encoded header or manifest.
func (k *dataKey) sign(b []byte) signature {
	s := signatureOf(b)
	s.mac = [sha256.Size]byte(hmacSum(k.metadata, s.digest[:]))
	copy(b[macAt:], s.mac[:])
	return s
}

func (k *dataKey) signed(s signature) bool {
	return hmac.Equal(s.mac[:], hmacSum(k.metadata, s.digest[:]))
}
