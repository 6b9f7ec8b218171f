package destage

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/objectstore"
	"github.com/isergate/isergate/objectstore/volumelog"
)

func TestEncodingBuffersCountAgainstTheBuilders(t *testing.T) {
	const slots, size = 4, 2 << 20
	w, _, err := volumelog.Attach(t.Context(), objectstore.NewMem(), uuid.UUID{1}, volumelog.Want{
		Epoch: 1, Generation: 1, Writer: volumelog.NewIdentity(uuid.UUID{1}),
		Attributes: volumelog.Attributes{Name: "v", SizeBytes: size, BlockSize: 512},
	}, volumelog.Replay{})
	if err != nil {
		t.Fatal(err)
	}
	w.SetEncoding(volumelog.Encoding{Format: volumelog.Format3, Compress: true})
	data := bytes.Repeat([]byte{1}, size)
	_, _ = rand.NewChaCha8([32]byte{}).Read(data[:size*3/4]) // never fails
	pool := NewBuilders(slots)
	var taken []*Builder
	for range slots {
		b, _ := pool.Take(t.Context())
		h := w.Header(1)
		h.FirstLSN, h.LastLSN, h.Time = 1, 1, time.Now()
		err := errors.Join(b.Reset(1, size), b.AppendData(1, 0, data))
		if _, finish := b.Finish(&h); err != nil || finish != nil {
			t.Fatal(err, finish)
		}
		taken = append(taken, b)
	}
	for _, b := range taken {
		pool.Give(b)
	}
	idle, free := len(pool.idle), 0
	ended, cancel := context.WithCancel(t.Context())
	cancel()
	for _, err := pool.Take(ended); err == nil; _, err = pool.Take(ended) {
		free++
	}
	if idle != slots/2 || free != slots/2 {
		t.Errorf("%d builders keep two buffers each, and %d slots are free", idle, free)
	}
}
