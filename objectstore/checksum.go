package objectstore

import (
	"context"
	"hash/crc32"
)

// checksumKey is the key under which a context carries the CRC32C of a body.
type checksumKey struct{}

// WithChecksum returns a context for PutIfAbsent of one body whose CRC32C the caller knows, because it has just had the bytes in hand: a store that
// checks it is given this one, and the body is not read once more. A wrong one is refused by the store as a body that has changed.
func WithChecksum(ctx context.Context, crc32c uint32) context.Context {
	return context.WithValue(ctx, checksumKey{}, crc32c)
}

// ChecksumOf returns the CRC32C of a body, the caller's if it gave one.
func ChecksumOf(ctx context.Context, body []byte) uint32 {
	if sum, ok := ctx.Value(checksumKey{}).(uint32); ok {
		return sum
	}
	return crc32c(body)
}

// CombineChecksums returns the CRC32C of a followed by b, from those of both, and the length of b in bytes.
func CombineChecksums(a, b uint32, length int64) uint32 {
	// Zeros behind a multiply its remainder by x^8 each; what is linear in the remainder is applied by squaring.
	var m, sq [32]uint32
	m[0] = crc32.Castagnoli
	for i := 1; i < 32; i++ {
		m[i] = 1 << (i - 1) // one bit further
	}
	for range 3 { // 2, 4, 8 bits: one byte
		square(&sq, &m)
		m = sq
	}
	for ; length > 0; length >>= 1 {
		if length&1 == 1 {
			a = apply(&m, a)
		}
		square(&sq, &m)
		m = sq
	}
	return a ^ b
}

func apply(m *[32]uint32, v uint32) (sum uint32) {
	for i := 0; v != 0; i, v = i+1, v>>1 {
		sum ^= m[i] & -(v & 1)
	}
	return sum
}

func square(into, m *[32]uint32) {
	for i := range into {
		into[i] = apply(m, m[i])
	}
}
