package volumelog

import (
	"bytes"
	"context"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore/internal/format"
)

// staleStore returns one table for every key, and loses all puts.
type staleStore []byte

func (s staleStore) Get(context.Context, uint64) []byte { return s }
func (staleStore) Put(uint64, []byte)                   {}

func FuzzStoredTableIsOnlyAHint(f *testing.F) {
	f.Add([]byte{0xff, 0xff, 0xff})
	for _, lengths := range [][]uint32{{9, 9}, {9, 9, 9}, {60000, 60000, 60000}} {
		f.Add(encodeStoredTable(lengths))
	}
	f.Fuzz(func(t *testing.T, table []byte) {
		b := newMemBucket()
		o, r := attach3(t, b, uuid.New(), true, false), Reader{Tables: NewTableCache(1)}
		h, _ := o.putData(textBytes(3 * FramePayload))
		r.Tables.SetStore(staleStore(table))
		got, err := r.ReadFrames(ctx, b, o.id, format.PayloadStart(h), 2, 1, make([]byte, FrameBytes))
		if err != nil || !bytes.Equal(got, textBytes(FramePayload)) {
			t.Errorf("%d bytes, %v", len(got), err)
		}
	})
}
