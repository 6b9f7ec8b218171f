package cluster

import (
	"bytes"
	"testing"
	"time"

	. "github.com/isergate/isergate/gateway/internal/testsite"
)

// A node has a block in memory when it is cut off. The next owner overwrites the block.
func TestHotDataIsNotServedAfterAFailover(t *testing.T) {
	RunWorld(t, 1, func(w *SimWorld) {
		t := w.T
		site, d, nodes := ReplicatedDisk(w)
		first := nodes[0]
		heat := func(content byte) {
			t.Helper()
			time.Sleep(time.Minute) // the upload
			for range 5 {
				d.MustHoldAt(first, content)
			}
			before := first.Gateway().MemoryHits()
			if d.MustHoldAt(first, content); first.Gateway().MemoryHits() == before {
				t.Fatal("the block is not read from memory")
			}
		}
		heat('a')
		session, err := w.NewHost(Initiator+"2").Login(first, IQN)
		NoError(t, err)
		stranded, err := session.Attach(0)
		NoError(t, err)

		first.Isolate(true)
		time.Sleep(time.Minute)
		nodes[1].MustServe(d, 'a')
		d.MustFill('b')
		if got, err := stranded.Read(0, 8192); err == nil && !bytes.Equal(got, bytes.Repeat([]byte{'b'}, 8192)) {
			t.Errorf("the former owner serves %.8q", got)
		}

		first.Isolate(false)
		NoError(t, RetrySimulated(site.Redundant))
		first.MustServe(d, 'b')
		heat('b')
	})
}
