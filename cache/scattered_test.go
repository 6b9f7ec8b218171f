package cache

import (
	"bytes"
	"errors"
	"sync"
	"testing"
)

// readScattered copies the volume, and calls midway after the first piece.
func (r *tierRig) readScattered(midway func()) (image []byte, err error) {
	defer func(n int) { scatteredExtents = n }(scatteredExtents)
	scatteredExtents, midway, image = 100, sync.OnceFunc(midway), make([]byte, len(r.image))
	end, read, err := r.v.ReadScattered(r.t.Context(), 0, func(off int64, data []byte) error {
		copy(image[off:], data)
		midway()
		return nil
	})
	if !read || end != int64(len(image)) {
		r.t.Fatalf("read is %t up to %d: %v", read, end, err)
	}
	return image, err
}

func TestReadScatteredFetchesEachObjectOnce(t *testing.T) {
	withFragments(t, func(t *testing.T, r *tierRig) {
		r.write(12345*64&^511, 8192) // stays dirty
		image, err := r.readScattered(func() {})
		if gets, objects := r.bucket.gets.Load(), len(r.keysWith("/log/")); err != nil || !bytes.Equal(image, r.image) || gets > int64(objects) {
			t.Errorf("wrong data, or %d GETs for %d objects: %v", gets, objects, err)
		}
		r.collect(CollectOptions{})
		r.chill()
		if _, read, err := r.v.ReadScattered(t.Context(), 0, nil); read || err != nil {
			t.Errorf("after defragmentation: %t, %v", read, err)
		}
	})
}

func TestReadScatteredFollowsRelocatedData(t *testing.T) {
	withFragments(t, func(t *testing.T, r *tierRig) {
		if image, err := r.readScattered(func() { r.collect(CollectOptions{}) }); err != nil || !bytes.Equal(image, r.image) {
			t.Errorf("wrong data, or %v", err)
		}
	})
}

func TestReadScatteredNeverOmitsData(t *testing.T) {
	withFragments(t, func(t *testing.T, r *tierRig) {
		r.snapshot("s")
		r.shuffle()
		r.chill()
		if _, err := r.readScattered(func() { succeed(t, r.v.Rollback(t.Context(), "s")) }); !errors.Is(err, ErrBusy) {
			t.Errorf("with a rollback: %v", err)
		}
		r.chill()
		succeed(t, r.w.bucket.Delete(t.Context(), r.logKey(5)))
		if _, err := r.readScattered(func() {}); !errors.Is(err, ErrUnreadable) {
			t.Errorf("with a lost object: %v", err)
		}
	})
}
