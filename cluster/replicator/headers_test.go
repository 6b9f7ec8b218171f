package replicator

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/objectstore/volumelog"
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

// slowHeaders is an owner's end of a connection on which 16 KiB take a tenth of a second.
type slowHeaders struct{ net.Conn }

func (c slowHeaders) Write(b []byte) (written int, _ error) {
	for piece := range slices.Chunk(b, 16<<10) {
		time.Sleep(100 * time.Millisecond)
		n, err := c.Conn.Write(piece)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func TestHeadersCrossASlowLink(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		w := newWorld(t, simulated, 2, 1, replication.Options{})
		var streams [2]*link.Stream
		for i, n := range w.nodes {
			var err error
			if streams[i], err = n.endpoint.Open(HeadersProtocol); err != nil {
				t.Fatal(err)
			}
		}
		// The request's sequence number is the size of the answer, and 0 gets none.
		w.nodes[0].r.serve(streams[0], func(c net.Conn) {
			defer c.Close()
			for req := new(headersRequest); binary.Read(c, binary.LittleEndian, req) == nil; {
				if req.From.Seq > 0 {
					_ = writeHeaders(pieceWriter{slowHeaders{c}}, [][]byte{make([]byte, req.From.Seq)}) // the client reports a failure
				}
			}
		})
		client := &headerClient{stream: streams[1]}
		ask := func(size uint64) error {
			_, err := client.ask(t.Context(), w.peers[0].ID, headersRequest{From: volumelog.Position{Seq: size}})
			return err
		}
		if err := ask(900 << 10); err != nil {
			t.Errorf("an answer that takes 6 s: %v", err)
		}
		var asking sync.WaitGroup
		for range 2 {
			asking.Go(func() {
				if err := ask(240 << 10); err != nil {
					t.Errorf("two answers of 1.5 s each: %v", err)
				}
			})
		}
		asking.Wait()
		began := time.Now()
		if err := ask(0); err == nil || time.Since(began) != 2*time.Second {
			t.Errorf("no answer: %v after %s", err, time.Since(began))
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
