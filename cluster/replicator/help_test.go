package replicator

import (
	"context"
	"io"
	"net"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/internal/gather"
)

// kept is a journal that has every record, with the same payload.
type kept struct {
	nowhere
	payload []byte
}

func (k *kept) Fetch(after, last cache.LSN, visit func(*journal.Record, [][]byte) error) error {
	for lsn := after + 1; lsn <= last; lsn++ {
		if err := visit(&journal.Record{Epoch: 1, LSN: uint64(lsn), Kind: journal.KindData, PayloadBytes: uint32(len(k.payload))}, [][]byte{k.payload}); err != nil {
			return err
		}
	}
	return nil
}

func plainWriter(c net.Conn) *gather.Writer {
	records := &gather.Conn{Conn: c}
	return gather.NewWriter(records, records)
}

// TestHelp: who waits for a write sends it if it is little and nothing is on its way. Everything else is the writer's, who hears of it. What the writer was woken for may have to be read from the disk:
// who helps may have the journal's lead, and all volumes would wait.
func TestHelp(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	near, err := net.Dial("tcp", l.Addr().String())
	if err != nil {
		t.Fatal(err)
	}
	defer near.Close()
	far, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer far.Close()

	k := new(kept)
	v := newVolume(&Replicator{self: uuid.UUID{1}}, uuid.UUID{9}, k, cache.Held{Standing: cache.Standing{Incarnation: [16]byte{1}}})
	c := &conn{owner: true, w: plainWriter(near)}
	c.ctx, c.cancel = context.WithCancel(t.Context())
	c.wake.L = &c.mu
	c.visit = c.sendRecord
	c.unsent.of(near, unix.SIOCOUTQ)
	a, lsn := &lane{volume: v, conn: c}, replication.LSN(0)
	post := func(wake bool) {
		a.post(&replication.Message{Kind: replication.Append, Epoch: 1, Conn: 1, LSN: lsn, Last: lsn + 1}, wake)
		lsn++
	}
	idle := func() {
		for end := time.Now().Add(patience); c.unsent.bytes() != 0; time.Sleep(time.Millisecond) {
			if time.Now().After(end) {
				t.Fatal("the other end does not acknowledge")
			}
		}
	}
	receive := func(n int) {
		t.Helper()
		_ = far.SetReadDeadline(time.Now().Add(patience))
		if _, err := io.ReadFull(far, make([]byte, n)); err != nil {
			t.Fatal(err)
		}
	}
	const frame = headerBytes + recordBytes
	for _, x := range []struct {
		name    string
		payload int
		prepare func()
		sent    bool
	}{
		{"one record", 4096, func() { post(false) }, true},
		{"a large record", littleBytes + 512, func() { post(false) }, false},
		{"the writer was woken for it", 512, func() { post(true) }, false},
		{"the writer was woken for another one", 512, func() { post(true); post(false) }, false},
		{"the writer writes", 512, func() { post(false); c.pen.Lock() }, false},
		{"something is left to flush", 512, func() { post(false); _, _ = c.w.Write([]byte{0}) }, false},
		{"a batch is queued", 512, func() { v.queuing = true; post(true); v.queuing = false; post(false) }, false},
	} {
		t.Run(x.name, func(t *testing.T) {
			idle()
			k.payload = make([]byte, x.payload)
			x.prepare()
			c.help()
			if sent := len(c.queue) == 0; sent != x.sent {
				t.Fatalf("sent: %v, want %v", sent, x.sent)
			}
			if x.sent {
				receive(frame + x.payload)
				return
			}
			c.pen.TryLock() // who had it is done
			c.pen.Unlock()
			buffered, waiting := c.w.Buffered(), 0
			for _, l := range c.queue {
				for _, m := range l.queue {
					waiting += int(m.Last - m.LSN)
				}
			}
			if err := c.writeAll(); err != nil {
				t.Fatal(err)
			}
			receive(buffered + waiting*(frame+x.payload))
			c.awake = false // as the writer says before it sleeps
		})
	}
}

// control is a connection's syscall.RawConn.
type control struct{ syscall.RawConn }

func (control) Control(f func(uintptr)) error { f(0); return nil }

// TestHelpIsShort: what is posted while somebody begins to help is the writer's. Who helps may have the journal's lead: if it waited for a slow node, so would all volumes of this one.
func TestHelpIsShort(t *testing.T) {
	for name, at := range map[string]int{"the same volume": 0, "another one": 1} {
		t.Run(name, func(t *testing.T) {
			near, far := net.Pipe() // nobody reads: what does not fit into the buffer waits
			defer far.Close()
			defer near.Close()
			k := &kept{payload: make([]byte, 4096)}
			v := newVolume(&Replicator{self: uuid.UUID{1}}, uuid.UUID{9}, k, cache.Held{Standing: cache.Standing{Incarnation: [16]byte{1}}})
			c := &conn{owner: true, w: plainWriter(near)}
			c.wake.L, c.visit = &c.mu, c.sendRecord
			lanes := []*lane{{volume: v, conn: c}, {volume: v, conn: c}}
			c.unsent.raw, c.unsent.count = control{}, func(uintptr) { // help has found that there is little to do
				lanes[at].post(&replication.Message{Kind: replication.Append, Epoch: 1, Conn: 1, LSN: 1, Last: 1000}, true)
				c.unsent.n = 0
			}
			lanes[0].post(&replication.Message{Kind: replication.Append, Epoch: 1, Conn: 1, Last: 1}, false)
			helped := make(chan struct{})
			go func() { defer close(helped); c.help() }()
			select {
			case <-helped:
				if len(c.queue) == 0 {
					t.Error("nothing is left to the writer")
				}
			case <-time.After(patience):
				t.Error("who helps waits for the other node")
				go func() { _, _ = io.Copy(io.Discard, far) }()
				<-helped
			}
		})
	}
}
