package replicator

import (
	"context"
	"net"
	"time"

	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/objectstore/backoff"
)

// BulkProtocol names the second connection from an owner to a replica. It carries the Append frames
// of volumes that have much in flight, so that these fill neither the socket buffers nor the reader
// of the first. Nodes that do not speak it get all frames on the first.
const BulkProtocol = "replicate-bulk-1"

const (
	// bulkBytes in flight to a replica move a volume's records to the bulk connection.
	bulkBytes = 256 << 10
	// maxBulkPause is the longest pause between attempts to dial a node that may be an older one.
	maxBulkPause = time.Minute
)

// keepBulk adds a bulk connection to c. The end of either ends the other, because frames may be lost.
func (c *conn) keepBulk() {
	for retry := backoff.New(minPause, maxBulkPause); ; {
		l, err := c.r.opt.Bulk.Dial(c.ctx, c.peer)
		if err == nil {
			bulk := newBulkConn(c.r, l, true)
			context.AfterFunc(c.ctx, func() { bulk.end(net.ErrClosed) })
			bulk.run(func() { c.bulk.Store(bulk) })
			c.end(bulk.over)
			return
		}
		c.r.log.Debug("no bulk connection", "peer", c.peer, "err", err)
		if retry.Wait(c.ctx) != nil {
			return
		}
	}
}

func (r *Replicator) serveBulk(l net.Conn) {
	newBulkConn(r, l.(*link.Conn), false).run(func() {})
}

// route says which connection carries a lane's records. The volume's mutex guards it. The records
// change connections only when all earlier ones are acknowledged, which keeps them in order.
type route struct {
	main, bulk *lane // the counterpart on the other connection; nil if there is none
	diverted   bool
	held       replication.Message // an Append that waits for the change; zero if there is none
}

// send posts a message on the connection that is to carry it. See post for wake.
func (l *lane) send(m *replication.Message, wake bool) {
	switch {
	case m.Kind == replication.Hello:
		l.diverted, l.held = false, replication.Message{}
		if l.bulk != nil {
			l.bulk.discard()
		}
	case m.Kind == replication.Query:
		if l.conn.features.Load()&featureQuery != 0 {
			l.post(m, wake)
		} else {
			l.query = m.Epoch
		}
		return
	case m.Kind != replication.Append:
	case l.held.Kind != 0:
		follows(&l.held, m) // a stream has no gaps
		return
	case m.Last > m.LSN && l.conn.bulk.Load() != nil:
		acked, bytes := l.volume.node.InFlight(m.To)
		if large := bytes >= bulkBytes; acked >= m.LSN {
			l.diverted = large
		} else if large && !l.diverted {
			l.held = *m
			return
		}
	}
	if !l.diverted {
		l.post(m, wake)
		return
	}
	if l.bulk == nil {
		l.bulk = &lane{volume: l.volume, conn: l.conn.bulk.Load(), route: route{main: l}}
	}
	l.bulk.post(m, true)
}

// resume sends the held records once those before them are acknowledged.
func (l *lane) resume() {
	if l.held.Kind == 0 {
		return
	}
	if acked, _ := l.volume.node.InFlight(l.held.To); acked >= l.held.LSN {
		m := l.held
		l.held = replication.Message{}
		l.send(&m, true)
	}
}

// discard drops the messages that have not been sent.
func (l *lane) discard() {
	l.conn.mu.Lock()
	defer l.conn.mu.Unlock()
	l.queue = nil
}
