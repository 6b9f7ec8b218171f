package cluster

import (
	"bytes"
	"sync/atomic"
	"testing"
	"time"

	"github.com/isergate/isergate/gateway/api"
	. "github.com/isergate/isergate/gateway/internal/testsite"
	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/objectstore"
)

func TestTrickleCostsFewRequestsPerObject(t *testing.T) {
	testtier.System.Only(t)
	testtier.SlowUnderRace(t)
	RunWorld(t, 1, func(w *SimWorld) {
		t, b := w.T, w.NewBucket("first")
		site := w.NewSite("a", SiteOptions{Bucket: b, Nodes: 3})
		d := WorldDisk(site.Nodes[0], api.CreateVolume{})
		var requests, puts atomic.Int64
		site.Link(b).Intercept(func(op objectstore.Op, _ string) error {
			if requests.Add(1); op == objectstore.OpPut {
				puts.Add(1)
			}
			return nil
		})
		var off int64
		trickle := func(writes int) (all, objects int64) {
			for range writes {
				NoError(t, d.Write(off, bytes.Repeat([]byte("text"), 1024), false))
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
