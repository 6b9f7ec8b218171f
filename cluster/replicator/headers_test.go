package replicator

import (
	"bytes"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/isergate/isergate/cache"
)

func TestReplicasFollowWithoutTheBucket(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		rng := rand.New(rand.NewPCG(1, 0))
		f := newFleet(t, simulated, 3, 1)
		v := f.files[0]
		at := func(m *machine) *cache.Volume {
			x, _ := m.served.Load(v.config.ID)
			return x.(*cache.Volume)
		}
		f.until("all nodes are in sync", f.complete)
		i := slices.IndexFunc(f.machines, func(m *machine) bool { return at(m).Serving() == nil })
		owner, replica := f.machines[i], f.machines[(i+1)%3]
		// upload returns the replica's requests for n objects.
		upload := func(n int) int64 {
			requests := func() int64 { r := at(replica).BucketUsage().Requests; return r.Get + r.Head + r.List }
			before := requests()
			for range n {
				if err := v.write(rng); err != nil {
					t.Fatal(err)
				}
				f.until("no node has dirty data", func() bool {
					return !slices.ContainsFunc(f.machines, func(m *machine) bool { return at(m).Status().DirtyBytes > 0 })
				})
			}
			return requests() - before
		}
		if upload(2); at(replica).BucketUsage().Requests.List == 0 {
			t.Error("the replica has not checked that it can read the bucket")
		}
		if n := upload(20); n > 20 {
			t.Errorf("%d requests for 20 objects", n)
		}
		owner.r.headers.Load().stream.Close() // as in an older release
		if n := upload(3); n < 3 {
			t.Errorf("%d requests for 3 objects without the owner's headers", n)
		}
		owner.halt(rng)
		for block := range v.blocks {
			if err := v.check(block); err != nil {
				t.Fatal(err)
			}
		}
	})
}

func FuzzHeaders(f *testing.F) {
	f.Add([]byte{1, 0, 0, 0, 7, 0, 0, 0, 0})
	f.Add([]byte{0xff, 0xff, 0xff, 0xff})
	f.Fuzz(func(t *testing.T, wire []byte) {
		headers, err := readHeaders(bytes.NewReader(wire))
		if err != nil {
			return
		}
		var again bytes.Buffer
		if err := writeHeaders(&again, headers); err != nil || !bytes.HasPrefix(wire, again.Bytes()) {
			t.Errorf("%x is written as %x: %v", wire, again.Bytes(), err)
		}
	})
}
