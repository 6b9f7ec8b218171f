package iser

import (
	"runtime"
	"sync/atomic"

	"github.com/isergate/isergate/iser/iscsi"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/iser/rdma"
)

// flushBytes is how much read data is posted before nobody waits for more to have it sent: the initiator works on that while the rest is still being posted.
const flushBytes = 48 << 10

// replies is what the responses of tasks are posted with, if nothing is queued before them: they go to the queue pair at once, which takes their bytes, but need not send them
// before somebody flushes. Guarded by Conn.mu.
type replies struct {
	buf       [controlSize]byte
	sge       [1]rdma.SGE
	bytes     int         // of read data that was posted and not flushed
	kept      atomic.Bool // something was posted that waits for Flush; changes under Conn.mu
	gathering bool        // somebody has given others the time to post something, and then flushes
}

// respondLocked posts the response of a task, and before it the RDMA Writes that waited for it. It reports whether it did: not if something is queued or being
// posted, nor if the task has to wait for a completion. mu is held.
func (c *Conn) respondLocked(p *iscsi.PDU, tr *transfer) bool {
	q, r := &c.q, &c.replies
	n := messageLength(p)
	if q.posting || q.stopped || len(q.items) > 0 || !c.full || tr.direct || p.Header.Opcode() != pdu.OpSCSIResponse || n > controlSize ||
		len(p.Data) > int(c.params.ControlLimit()) || int(q.posted-q.completed)+len(tr.deferred) >= sendDepth {
		return false
	}
	c.encodeLocked(r.buf[:n], p)
	r.sge[0].Buf = r.buf[:n]
	for i := range tr.deferred {
		for j := range tr.deferred[i].SGE {
			r.bytes += len(tr.deferred[i].SGE[j].Buf)
		}
	}
	tr.deferred = append(tr.deferred, rdma.SendWR{})
	reply := &tr.deferred[len(tr.deferred)-1]
	reply.Op, reply.Flags, reply.SGE = rdma.OpSend, rdma.Inline|rdma.More, r.sge[:]
	if key, ok := c.invalidates(tr); ok {
		reply.Op, reply.RKey = rdma.OpSendInvalidate, key
	}
	for i := range tr.deferred {
		w := &tr.deferred[i]
		w.ID = q.posted
		if q.posted%signalEvery == 0 {
			w.Flags |= rdma.Signaled
		}
		q.signaled = w.Flags&rdma.Signaled != 0
		q.posted++
	}
	var err error
	if len(c.freed) >= repostAt { // fewer are what the reserve is for
		_, err = c.qp.PostRecv(c.takeReceivesLocked())
	}
	if err == nil {
		_, err = c.qp.PostSend(tr.deferred)
	}
	if err != nil {
		c.breakLocked()
	}
	return true
}

// flushReplies has what respondLocked posted sent, unless somebody else is about to. If there are tasks, and it is little, it lets them post something
// first: one write to the connection then takes it all. mu is held, and let go.
func (c *Conn) flushReplies() {
	r := &c.replies
	if r.bytes < flushBytes {
		if r.gathering {
			c.mu.Unlock()
			return
		}
		if c.live > 0 {
			r.gathering = true
			c.mu.Unlock()
			runtime.Gosched()
			c.mu.Lock()
			r.gathering = false
		}
	}
	c.sendReplies()
}

// Flush implements iscsi.Datamover. It does not wait.
func (c *Conn) Flush() {
	if c.replies.kept.Load() {
		c.mu.Lock()
		c.sendReplies()
	}
}

// sendReplies has all sent that respondLocked posted. mu is held, and let go.
func (c *Conn) sendReplies() {
	r := &c.replies
	r.bytes = 0
	r.kept.Store(false)
	if c.t.adapter { // the responses are still in the queue
		c.mu.Unlock()
		c.flush()
		return
	}
	reap := c.q.posted-c.q.completed > sendDepth/2
	c.mu.Unlock()
	c.qp.PostSend(nil) // who receives finds out if the connection has ended
	if reap {
		c.reap()
	}
}
