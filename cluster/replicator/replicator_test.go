package replicator

import (
	"bytes"
	"encoding/binary"
	"math/rand/v2"
	"os"
	"reflect"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster/meta"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/internal/testtier"
)

var testProtocol = replication.Options{Window: 256 << 10, SlowAfter: 300 * time.Millisecond, ReturnAfter: 50 * time.Millisecond, AskAgain: 100 * time.Millisecond}

var stamps atomic.Uint64

// write is a client that writes to a volume, wherever that is served, and looks at what it would read.
func (v *truth) write(stop <-chan struct{}) {
	for {
		pause := time.Millisecond
		if rand.IntN(20) == 0 { // ends a burst, which bounds the work per simulated second
			pause = 100 * time.Millisecond
		}
		select {
		case <-stop:
			return
		case <-time.After(rand.N(pause)):
		}
		for _, n := range v.w.nodes {
			all := n.running()
			if all == nil {
				continue
			}
			s := all[v.i]
			acked := v.count()
			s.mu.Lock()
			volume, serves, end, committed := s.volume, s.epoch != 0, s.log.end(), s.committed
			s.mu.Unlock()
			if volume.Current() == nil && end < cache.LSN(acked) {
				v.w.Errorf("node %d answers a read as of LSN %d, and %d was acknowledged before", n.i, end, acked)
			}
			if !serves || end > committed+100 {
				continue
			}
			rec := journal.Record{Kind: journal.KindData, Offset: 4096 * rand.Uint64N(1000)}
			payload := make([]byte, 4096*(1+rand.IntN(4)))
			if rand.IntN(20) == 0 { // changes the connection
				payload = make([]byte, bulkBytes)
			}
			if rand.IntN(10) == 0 {
				rec.Kind, rec.Length, payload = journal.KindZero, 1<<20, nil
				rec.Offset = stamps.Add(1) << 20
			} else {
				binary.LittleEndian.PutUint64(payload, stamps.Add(1))
				rec.PayloadBytes, rec.Length = uint32(len(payload)), uint64(len(payload))
			}
			submit := volume.Append
			if rand.IntN(2) == 0 {
				submit = volume.Queue
			}
			if e := s.entry(rec, payload); submit(e) != nil && e.mark == 0 {
				e.Abandon()
			}
		}
	}
}

// complete reports whether all nodes are in sync with what they hold now, in all volumes.
func (w *world) complete() bool {
	for i, v := range w.volumes {
		c := w.council.state().Configuration(v.id)
		for _, n := range w.nodes {
			s := n.running()[i]
			s.mu.Lock()
			m := meta.Member{Node: n.seat.id, Incarnation: s.log.standing.Incarnation, Journal: *n.seat.journal.Load()}
			s.mu.Unlock()
			in := false
			for _, x := range c.InSync {
				in = in || x == m
			}
			if !in {
				return false
			}
		}
	}
	return true
}

// TestFaults has clients write while nodes crash, lose their disks, are cut off, journals fail and connections break. The stores check at each takeover, and at each acknowledgement, that nothing is lost; in the end all nodes
// have the same.
func TestFaults(t *testing.T) { withFaults(t, testFaults) }

func testFaults(t *testing.T, mode timing) {
	seed := uint64(1)
	if s := os.Getenv("ISERGATE_SEED"); s != "" {
		seed, _ = strconv.ParseUint(s, 10, 64)
	}
	t.Logf("ISERGATE_SEED=%d", seed) // of the faults; what meets them is the scheduler's
	r := rand.New(rand.NewPCG(seed, 0))
	steps := 8
	if testtier.Long.On() {
		steps = 400
	}
	w := newWorld(t, mode, 3, 3, testProtocol)
	stop := make(chan struct{})
	var clients sync.WaitGroup
	for _, v := range w.volumes {
		clients.Go(func() { v.write(stop) })
	}
	end := sync.OnceFunc(func() {
		close(stop)
		clients.Wait()
	})
	defer end()
	progress := func(n int) {
		var from []int
		for _, v := range w.volumes {
			from = append(from, v.count())
		}
		w.until("writes are acknowledged", func() bool {
			for i, v := range w.volumes {
				if v.count() < from[i]+n {
					return false
				}
			}
			return true
		})
	}
	w.until("all nodes are in sync", w.complete)
	for range steps {
		n := w.nodes[r.IntN(len(w.nodes))]
		switch x := r.IntN(10); {
		case x < 3:
			odd := r.IntN(2) == 0
			w.breakConns(func(from, to int) bool { return odd || from == n.i })
		case x < 6:
			w.isolate(n.i)
			progress(20)
			w.isolate(-1)
		default:
			wipe := x == 9
			if wipe {
				w.until("all nodes are in sync", w.complete)
			}
			if r.IntN(3) == 0 {
				n.failJournals()
				progress(20)
			}
			n.stop()
			if wipe {
				j := uuid.New()
				n.seat.journal.Store(&j)
				for i := range n.disks {
					n.disks[i] = new(disk)
				}
			}
			if wipe || r.IntN(2) == 0 {
				progress(20)
			}
			n.start()
		}
		progress(20)
	}
	w.until("all nodes are in sync", w.complete)
	end()
	w.until("all nodes have the same", w.same)
	for i, v := range w.volumes {
		t.Logf("volume %d: %d records acknowledged in %d epochs, %d in the bucket, %d loads", i, len(v.acked), v.epochs, len(v.bucket), v.loads)
	}
}

// same reports whether all journals end with the same record, all before that being acknowledged, and compares them.
func (w *world) same() bool {
	for i, v := range w.volumes {
		first := w.nodes[0].running()[i]
		for _, n := range w.nodes {
			s := n.running()[i]
			s.mu.Lock()
			end := s.log.end()
			s.mu.Unlock()
			if end != cache.LSN(v.count()) || end == 0 {
				return false
			}
			if s == first {
				continue
			}
			first.mu.Lock()
			s.mu.Lock()
			for _, a := range first.log.records {
				if b, ok := s.log.find(cache.LSN(a.rec.LSN)); ok && !(reflect.DeepEqual(a.rec, b.rec) && bytes.Equal(a.payload, b.payload)) {
					w.Errorf("volume %d: node 0 has %+v, node %d %+v", i, a.rec, n.i, b.rec)
				}
			}
			v.mu.Lock()
			s.compare("in the end")
			v.mu.Unlock()
			s.mu.Unlock()
			first.mu.Unlock()
		}
	}
	return true
}
