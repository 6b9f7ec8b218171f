package gateway

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

func TestTrickleCostsFewRequestsPerObject(t *testing.T) {
	testtier.System.Only(t)
	testtier.SlowUnderRace(t)
	runWorld(t, 1, func(w *simWorld) {
		t, b := w.t, w.newBucket("first")
		site := w.newSite("a", siteOptions{bucket: b, nodes: 3})
		d := worldDisk(site.nodes[0], api.CreateVolume{})
		var requests, puts atomic.Int64
		site.link(b).intercept(func(op objectstore.Op, _ string) error {
			if requests.Add(1); op == objectstore.OpPut {
				puts.Add(1)
			}
			return nil
		})
		var off int64
		trickle := func(writes int) (all, objects int64) {
			for range writes {
				noError(t, d.write(off, bytes.Repeat([]byte("text"), 1024), false))
				off += 4096
				time.Sleep(2 * time.Second)
			}
			return requests.Swap(0), puts.Swap(0)
		}
		trickle(15) // the replicas check the bucket, and the owner surveys it
		for _, writes := range []int{30, 90} {
			if all, objects := trickle(writes); objects == 0 || all > objects*3/2 {
				t.Errorf("%d writes: %d requests for %d objects", writes, all, objects)
			}
		}
	})
}
