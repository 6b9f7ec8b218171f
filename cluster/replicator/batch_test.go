package replicator

import (
	"bytes"
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"strings"
	"testing"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/internal/gather"
)

var _ cache.BatchReplicator = (*Volume)(nil)

// script is a socket that returns at most one piece for each read, and takes one for each write.
type script struct {
	net.Conn
	pieces [][]byte
}

func (s *script) Read(p []byte) (int, error) {
	if len(s.pieces) == 0 {
		return 0, io.EOF
	}
	n := copy(p, s.pieces[0])
	s.pieces[0] = s.pieces[0][n:]
	if len(s.pieces[0]) == 0 {
		s.pieces = s.pieces[1:]
	}
	return n, nil
}

func (s *script) Write(p []byte) (int, error) {
	s.pieces = append(s.pieces, bytes.Clone(p))
	return len(p), nil
}

// traced is a replica that notes what happens to records: r received, w waited for room, a abandoned,
// and journaled as m (more follow), j (the committer's) or L (the reader may sync it).
type traced struct {
	marked
	trace string
	held  int
	room  int   // for records that are not journaled; 0: any
	full  error // instead of waiting
	fail  error // of the journal
}

func (r *traced) Receive(ctx context.Context, rec journal.Record, _ bool, fill func([][]byte) error) (cache.Entry, error) {
	if r.room > 0 && r.held == r.room {
		if r.full != nil {
			return nil, r.full
		} else if ctx.Err() != nil {
			return nil, ctx.Err()
		}
		r.trace += "w"
	}
	if err := fill([][]byte{make([]byte, rec.PayloadBytes)}); err != nil {
		return nil, err
	}
	r.trace += "r"
	r.held++
	return &tracedEntry{replica: r, end: "j"}, nil
}

type tracedEntry struct {
	marked
	replica *traced
	end     string
}

func (e *tracedEntry) MoreFollow() { e.end = "m" }
func (e *tracedEntry) Abandon()    { e.replica.trace += "a" }

func (e *tracedEntry) Journal(_ uint64, _ cache.LSN, _ uint64, mayLead bool) (journal.Lead, error) {
	if e.replica.held--; mayLead {
		e.end = "L"
	}
	e.replica.trace += e.end
	return journal.Lead{}, e.replica.fail
}

func TestReplicaJournalsBatches(t *testing.T) {
	id := uuid.UUID{9}
	type change = func(*replication.Message, *journal.Record)
	frames := func(after, last replication.LSN, changes ...change) (all []byte) {
		for lsn := after; lsn < last; lsn++ {
			m := replication.Message{Kind: replication.Append, Epoch: 1, Conn: 1, LSN: lsn, Sum: 1}
			rec := journal.Record{Epoch: 1, Kind: journal.KindData, Digest: 1, PayloadBytes: 512, Length: 512}
			for _, f := range changes {
				f(&m, &rec)
			}
			b := make([]byte, headerBytes+recordBytes+rec.PayloadBytes)
			putHeader(b, id, &m, 1)
			putRecord(b[headerBytes:], &rec)
			all = append(all, b...)
		}
		return all
	}
	third := func(f change) [][]byte { return [][]byte{append(frames(0, 2), frames(2, 3, f)...)} }
	three := frames(0, 3)
	for name, x := range map[string]struct {
		reads   [][]byte
		replica traced
		bulk    bool
		want    string
	}{
		"two sends":           {reads: [][]byte{three, frames(3, 4)}, want: "rrrLLLrL"},
		"one send, in pieces": {reads: slices.Collect(slices.Chunk(three, 50)), want: "rrrLLL"},
		"bulk":                {reads: [][]byte{three}, bulk: true, want: "rrrmmj"},
		"too many":            {reads: [][]byte{frames(0, batchRecords+1)}, want: strings.Repeat("r", batchRecords) + strings.Repeat("m", batchRecords-1) + "jrL"},
		"cut off":             {reads: [][]byte{three[:len(three)-1]}, want: "rrmj"},
		"repeated":            {reads: [][]byte{frames(0, 2), three}, want: "rrLLrrrLaa"},
		"no room":             {reads: [][]byte{three}, replica: traced{room: 2}, want: "rrmjrL"},
		"refused":             {reads: [][]byte{frames(0, 5)}, replica: traced{room: 2, full: cache.ErrBusy}, want: "rrmj"},
		"failed journal":      {reads: [][]byte{three}, replica: traced{fail: cache.ErrJournal}, want: "rrrLaa"},
		"too large":           {reads: third(func(_ *replication.Message, r *journal.Record) { r.PayloadBytes, r.Length = batchBytes, batchBytes }), want: "rrmjrj"},
		"corrupt":             {reads: third(func(_ *replication.Message, r *journal.Record) { r.Digest++ }), want: "rrramj"},
		"gap":                 {reads: third(func(m *replication.Message, _ *journal.Record) { m.LSN++ }), want: "rrmjra"},
		"diverged":            {reads: third(func(m *replication.Message, _ *journal.Record) { m.Sum++ }), want: "rrmjra"},
		"other epoch":         {reads: third(func(m *replication.Message, _ *journal.Record) { m.Epoch++ }), want: "rrmjra"},
		"other connection":    {reads: third(func(m *replication.Message, _ *journal.Record) { m.Conn++ }), want: "rrmjra"},
		"news of the bucket":  {reads: third(func(m *replication.Message, _ *journal.Record) { m.Object++ }), want: "rrmjrL"},
	} {
		t.Run(name, func(t *testing.T) {
			r := &Replicator{self: uuid.UUID{2}, log: slog.New(slog.DiscardHandler), opt: Options{Protocol: testProtocol}, ctx: t.Context()}
			v := newVolume(r, id, &x.replica, cache.Held{Standing: cache.Standing{Incarnation: [16]byte{1}}})
			v.askAt, r.volumes = 0, map[uuid.UUID]*Volume{id: v}
			in := &gather.Conn{Conn: &script{pieces: x.reads}}
			c := &conn{r: r, peer: uuid.UUID{3}, ctx: t.Context(), from: in}
			v.receive(c, &replication.Message{Kind: replication.Hello, Epoch: 1, Conn: 1, Lineage: replication.Lineage{Spans: []replication.Span{{Epoch: 1, First: 1}}}})
			v.Synced(x.replica.mark)
			c.fill, c.isBulk = c.fillFrom, x.bulk
			in.ReadAhead(c.drained)
			if err := c.read(); errors.Is(err, errGarbage) != (name == "corrupt") || x.replica.trace != x.want || v.users != 0 {
				t.Errorf("got %s, want %s; %d users are left: %v", x.replica.trace, x.want, v.users, err)
			}
		})
	}
}

func TestQueuedRecordsLeaveInOneSend(t *testing.T) {
	const records = 32
	for name, release := range map[string]func(*Volume, *marked){
		"Send":   func(v *Volume, _ *marked) { v.Sender().Send() },
		"Synced": func(v *Volume, m *marked) { v.Synced(m.mark) },
	} {
		v, m, conns, _ := owner(t)
		c, socket := conns[0], new(script)
		c.awake, c.w, c.visit = false, plainWriter(socket), c.sendRecord
		v.r.conns, v.replica = map[*conn]struct{}{c: {}}, &kept{payload: make([]byte, 4096)}
		for range records {
			if err := v.Queue(m); err != nil || c.awake {
				t.Fatalf("the writer was woken early: %v, %v", c.awake, err)
			}
		}
		if release(v, m); !c.awake {
			t.Fatalf("%s did not wake the writer", name)
		}
		if err := c.writeAll(); err != nil || len(socket.pieces) != 1 || len(socket.pieces[0]) < records*4096 {
			t.Errorf("%s: %d sends, want one with all records: %v", name, len(socket.pieces), err)
		}
	}
}

// The second node of a world dials two streams to each peer. While a peer does not read one of them,
// the volumes of the other still commit.
func TestStreamsAreIndependent(t *testing.T) {
	inSimulatedTime(t, func(t *testing.T) {
		protocol := testProtocol
		protocol.SlowAfter = patience
		w := newWorld(t, simulated, 3, 12, protocol)
		w.until("all is in sync", func() bool { return w.complete() && w.same() })
		var owned [2]*store
		for i := 1; i < len(w.volumes); i += len(w.nodes) {
			s := w.nodes[1].running()[i]
			owned[s.volume.stream] = s
		}
		blocked, free := owned[0], owned[1]
		if blocked == nil || free == nil {
			t.Fatal("all volumes share a stream")
		}
		reached, reach := context.WithCancel(t.Context())
		defer reach()
		released, release := context.WithCancel(t.Context())
		defer release()
		for _, n := range w.nodes {
			n.receiving.Store(new(func(_ context.Context, s *store, _ *journal.Record) {
				if s.truth == blocked.truth {
					reach()
					<-released.Done()
				}
			}))
		}
		blocked.append(4096)
		w.until("a reader is blocked", func() bool { return reached.Err() != nil })
		before := free.truth.count()
		free.append(4096)
		w.until("the other stream commits", func() bool { return free.truth.count() > before })
		release()
		w.until("both writes are replicated", w.same)
	})
}
