package replicator

import (
	"context"
	"errors"
	"fmt"
	"io"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster/replication"
)

// A batch has no frame of its own, so all releases speak the same protocol. The owner sends the
// frames of a batch with one call. The replica collects them until its input ends between two frames.

// A replica's batch has at most batchRecords, and batchBytes of payload unless it is one record.
const (
	batchRecords = 128
	batchBytes   = maxTurn
)

// Queue implements cache.BatchReplicator.
func (v *Volume) Queue(e cache.Entry) error {
	v.mu.Lock()
	defer v.mu.Unlock()
	v.queuing = true
	_, err := v.append(e)
	v.queuing = false
	return err
}

// Sender implements cache.BatchReplicator.
func (v *Volume) Sender() cache.Sender { return sender{v.r} }

type sender struct{ r *Replicator }

// Send implements cache.Sender.
func (s sender) Send() {
	s.r.mu.RLock()
	defer s.r.mu.RUnlock()
	for c := range s.r.conns {
		if c.owner {
			c.sendQueued()
		}
	}
}

// sendQueued is Send for the volume's connections. The caller holds mu.
func (v *Volume) sendQueued() {
	for _, l := range v.lanes {
		if l.conn.owner {
			l.conn.sendQueued()
		}
		if l.bulk != nil {
			l.bulk.conn.sendQueued()
		}
	}
}

// sendQueued wakes the writer if it has work.
func (c *conn) sendQueued() {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.queue) > 0 {
		c.rouse()
	}
}

// batch is consecutive records of one volume that a reader has received and not yet journaled.
type batch struct {
	volume *Volume             // entered; nil: there is no batch
	fence  replication.LSN     // the owner serves once the records up to here have arrived
	append replication.Message // has the records
	bytes  int
}

// takes reports whether a frame continues the batch. One with news of the bucket does not, and nor
// does one whose digest of the previous record differs: the state machine must see both.
func (b *batch) takes(v *Volume, m *replication.Message, bytes int) bool {
	first, n := &b.append, len(b.append.Records)
	if n == 0 || v != b.volume || b.bytes+bytes > batchBytes {
		return false
	}
	last := &first.Records[n-1]
	return m.Epoch == first.Epoch && m.Conn == first.Conn && m.Object == first.Object && m.LSN == last.LSN && m.Sum == last.Sum
}

// noWait makes Replica.Receive fail where it would wait.
var noWait = func() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}()

// readRecord reads the record of an Append into the batch.
func (c *conn) readRecord(v *Volume, m *replication.Message) error {
	if _, err := io.ReadFull(c, c.in[:recordBytes]); err != nil {
		return err
	}
	rec, err := record(c.in[:])
	if err != nil {
		return err
	}
	b := &c.batch
	c.left = int(rec.PayloadBytes)
	if b.takes(v, m, c.left) {
		// Never wait for room with a batch in hand: room may come only once that is committed.
		if e, err := v.replica.Receive(noWait, rec, m.LSN < b.fence, c.fill); !errors.Is(err, context.Canceled) {
			return c.collect(m, &rec, e, err)
		}
	}
	c.submit(false)
	if v == nil || !c.beginBatch(v, m) {
		return c.skip()
	}
	e, err := v.replica.Receive(c.ctx, rec, m.LSN < b.fence, c.fill)
	return c.collect(m, &rec, e, err)
}

// beginBatch returns false if the volume takes no records now.
func (c *conn) beginBatch(v *Volume, m *replication.Message) bool {
	c.reads.Store(v)
	fence, stored, ok := v.expects()
	if !ok {
		c.reads.Store(nil)
		return false
	}
	if m.Object > stored { // a record that waits for room may wait for this
		v.receive(c, m)
	}
	records := c.batch.append.Records
	c.batch = batch{volume: v, fence: fence, append: *m}
	c.batch.append.Records = records
	return true
}

// collect adds the result of Replica.Receive to the batch.
func (c *conn) collect(m *replication.Message, rec *journal.Record, e cache.Entry, err error) error {
	b, v := &c.batch, c.batch.volume
	switch {
	case c.lost != nil:
		return c.lost
	case err != nil && c.ctx.Err() != nil:
		return c.ctx.Err()
	case errors.Is(err, cache.ErrRange):
		return fmt.Errorf("%w: volume %s: %w", errGarbage, v.id, err)
	case err != nil:
		v.refuse(err)
		c.submit(false)
		return c.skip()
	case c.left > 0 || e.Digest() != rec.Digest:
		defer e.Abandon()
		return fmt.Errorf("%w: volume %s: LSN %d of epoch %d has digest %08x, not %08x", errGarbage, v.id, m.LSN+1, rec.Epoch, e.Digest(), rec.Digest)
	}
	b.append.Commit = m.Commit
	b.append.Records = append(b.append.Records, replication.Record{Epoch: replication.Epoch(rec.Epoch), LSN: m.LSN + 1, Bytes: e.Bytes(), Sum: rec.Digest, Data: e})
	if b.bytes += int(rec.PayloadBytes); b.bytes >= batchBytes || len(b.append.Records) == batchRecords {
		c.submit(false)
	}
	return nil
}

// drained is called when the reader has used up its input. Within a frame, more is on its way.
func (c *conn) drained() {
	if !c.inFrame {
		c.submit(!c.isBulk)
	}
}

// submit hands the batch, if there is one, to its volume. With mayLead and an idle journal, the
// reader also syncs and answers it, while the next batch gathers in the socket.
func (c *conn) submit(mayLead bool) {
	v, m := c.batch.volume, &c.batch.append
	if v == nil {
		return
	}
	var lead journal.Lead
	if len(m.Records) > 0 {
		lead = v.receiveRecords(c, m, mayLead)
	}
	clear(m.Records)
	c.batch.volume, m.Records = nil, m.Records[:0]
	v.leave() // before the sync, so that a stalled disk does not delay Volume.Close
	c.reads.Store(nil)
	if lead.Due() {
		c.lead(v, lead)
	}
}
