package replicator

import (
	"crypto/tls"
	"io"
	"sync/atomic"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/internal/sealed"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/cluster/replication"
	"github.com/isergate/isergate/internal/gather"
)

// On a bulk connection, the owner's direction changes from TLS records to package sealed:
//
//  1. The replica's pings offer that with featureCanSeal. Older owners ignore it.
//  2. The owner's last TLS record ends with a ping with featureSealed.
//  3. The replica answers with featureSealed. The owner waits for that, because the replica's TLS
//     would read ahead and keep whatever followed.

// frameWriter is a *gather.Writer or a *sealed.Writer.
type frameWriter interface {
	io.Writer
	Buffered() int
	Flush() error
}

// sealing is the state of that change. It stays zero on a connection that cannot make it.
type sealing struct {
	writer *sealed.Writer // the owner's, until it is in use; guarded by conn.pen
	answer chan struct{}  // the owner has got step 3

	reader   io.Reader     // the replica's
	features atomic.Uint32 // that the replica adds to its pings
}

func newBulkConn(r *Replicator, l *link.Conn, owner bool) *conn {
	c := newConn(r, l, owner)
	c.isBulk = true
	state, socket := l.ConnectionState(), l.Conn.NetConn().(*gather.Conn)
	if state.CipherSuite != tls.TLS_AES_128_GCM_SHA256 { // TLS chooses another if a processor lacks AES
		return c
	}
	var err error
	if owner {
		err = c.sealing.prepareOwner(socket, state.ExportKeyingMaterial)
	} else {
		err = c.sealing.prepareReplica(l, socket, state.ExportKeyingMaterial)
	}
	if err != nil {
		r.log.Debug("the bulk connection keeps TLS records", "peer", c.peer, "err", err)
	}
	return c
}

func (s *sealing) prepareOwner(socket io.Writer, export sealed.Exporter) error {
	w, err := sealed.NewWriter(socket, export)
	if err != nil {
		return err
	}
	s.writer, s.answer = w, make(chan struct{}, 1)
	return nil
}

func (s *sealing) prepareReplica(l *link.Conn, socket sealed.Source, export sealed.Exporter) error {
	r, err := sealed.NewReader(socket, export)
	if err != nil {
		return err
	}
	s.reader = heardReader{r, l}
	s.features.Store(featureCanSeal)
	return nil
}

// heardReader tells the failure detector of the peer, as reads of the link do.
type heardReader struct {
	from *sealed.Reader
	link *link.Conn
}

// Read implements io.Reader.
func (r heardReader) Read(p []byte) (int, error) {
	n, err := r.from.Read(p)
	if n > 0 {
		r.link.MarkHeard()
	}
	return n, err
}

// advanceSealing is called by the reader when the peer's features have changed.
func (c *conn) advanceSealing(features uint32) {
	s := &c.sealing
	switch {
	case s.reader != nil && features&featureSealed != 0:
		c.from = s.reader
		s.features.Or(featureSealed)
		c.sendPing()
	case s.answer != nil && features&featureSealed != 0:
		signal(s.answer)
	case s.answer != nil && features&featureCanSeal != 0:
		c.sendPing() // wakes the writer
	}
}

// beginSealing takes step 2 if it is due. The writer calls it between frames, with the pen.
func (c *conn) beginSealing() error {
	s := &c.sealing
	if s.writer == nil || c.features.Load()&featureCanSeal == 0 {
		return nil
	}
	if err := c.writePing(featureSealed); err != nil {
		return err
	}
	if err := c.w.Flush(); err != nil {
		return err
	}
	select {
	case <-s.answer:
		c.w, s.writer = s.writer, nil
		return nil
	case <-c.ctx.Done():
		return c.ctx.Err()
	}
}

// writePing writes a ping with the node's features and some of the connection's. The caller has the pen.
func (c *conn) writePing(features byte) error {
	putHeader(c.out[:], uuid.UUID{c.r.features() | features}, &replication.Message{Kind: ping}, 0)
	_, err := c.w.Write(c.out[:headerBytes])
	return err
}
