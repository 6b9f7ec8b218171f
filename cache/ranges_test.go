package cache

import (
	"bytes"
	"errors"
	"testing"
)

func TestReadRanges(t *testing.T) {
	withFragments(t, func(t *testing.T, r *tierRig) {
		succeed(t, r.v.Deallocate(t.Context(), []Range{{8192, 4096}}, false))
		clear(r.image[8192:][:4096])
		r.snapshot("s")
		reader := r.openSnapshot("s")
		read := func() error {
			got := bytes.Repeat([]byte{0xff}, len(r.image))
			blocks := func(yield func(off, n int64) bool) {
				for off := int64(0); off < int64(len(got)) && yield(off, 4096); off += 4096 {
				}
			}
			err := reader.ReadRanges(t.Context(), blocks, func(off int64, data []byte) error {
				copy(got[off:], data)
				return nil
			})
			if err == nil && !bytes.Equal(got, r.image) {
				t.Error("wrong data")
			}
			return err
		}
		before := r.bucket.gets.Load()
		succeed(t, read())
		if gets, objects := r.bucket.gets.Load()-before, len(r.keysWith("/log/")); gets == 0 || gets > 2*int64(objects) {
			t.Errorf("%d GETs for %d objects", gets, objects)
		}

		defer func(n int) { scatteredExtents = n }(scatteredExtents)
		scatteredExtents = 500
		succeed(t, read())

		succeed(t, r.w.bucket.Delete(t.Context(), r.logKey(5)))
		if err := read(); !errors.Is(err, ErrUnreadable) {
			t.Errorf("with a lost object: %v", err)
		}
	})
}
