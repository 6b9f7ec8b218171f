package volumelog

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/google/uuid"
)

func TestMirrorCopiesVolumesInParallel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		// roundTrips counts the consecutive requests of a first copy and an update.
		roundTrips := func(volumes int) (n int) {
			from, to := newMemBucket(), newMemBucket()
			var owners []*owner
			for range volumes {
				owners = append(owners, attach3(t, from, uuid.New(), false, false))
			}
			to.hook = func(string, string) error {
				time.Sleep(time.Second)
				return nil
			}
			from.hook = to.hook
			for range 2 {
				for _, o := range owners {
					o.puts(3)
				}
				began := time.Now()
				if err := runMirror(t, &Mirror{From: from, To: to}); err != nil || !sameBuckets(from, to) {
					t.Fatalf("the copy of %d volumes differs: %v", volumes, err)
				}
				n += int(time.Since(began) / time.Second)
			}
			return n
		}
		one := roundTrips(1)
		for _, volumes := range []int{8, 24} {
			if n := roundTrips(volumes); n > one*volumes/5 {
				t.Errorf("%d round trips for %d volumes, %d for one", n, volumes, one)
			}
		}
	})
}
