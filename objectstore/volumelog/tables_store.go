package volumelog

import (
	"context"

	"github.com/zeebo/xxh3"
)

// TableStore keeps frame tables on local storage. It may lose any of them, or return an outdated one.
// Its methods are called concurrently.
type TableStore interface {
	// Get returns nil if it does not have the table, or cannot find out quickly.
	Get(ctx context.Context, key uint64) []byte
	// Put does not block. It may keep table.
	Put(key uint64, table []byte)
}

// SetStore makes the cache also keep its frame tables in s. Call it before the cache is used.
func (c *TableCache) SetStore(s TableStore) { c.store = s }

// A stored table has the length of each frame in three bytes, little-endian.
const storedLengthBytes = 3

func (id objectID) storeKey() uint64 { return xxh3.HashString(LogKey(id.volume, id.Position)) }

func encodeStoredTable(lengths []uint32) []byte {
	b := make([]byte, 0, len(lengths)*storedLengthBytes)
	for _, n := range lengths {
		b = append(b, byte(n), byte(n>>8), byte(n>>16))
	}
	return b
}

// decodeStoredTable returns nil unless b is a valid table.
func decodeStoredTable(b []byte) (lengths []uint32) {
	if len(b) == 0 || len(b)%storedLengthBytes != 0 {
		return nil
	}
	for lengths = make([]uint32, 0, len(b)/storedLengthBytes); len(b) > 0; b = b[storedLengthBytes:] {
		n := uint32(le.Uint16(b)) | uint32(b[2])<<16
		if n == 0 || n > MaxFrameBytes {
			return nil
		}
		lengths = append(lengths, n)
	}
	return lengths
}
