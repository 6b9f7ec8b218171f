package replicator

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"slices"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/internal/transfer"
	"github.com/isergate/isergate/objectstore/volumelog"
)

// headerKeeper is a replica that remembers the headers of its latest uploads.
type headerKeeper interface {
	Headers(from volumelog.Position, limit int) [][]byte
}

var _ headerKeeper = (*cache.Replica)(nil)

// HeadersProtocol names the stream on which replicas ask owners for the headers of uploaded objects.
// Without an answer a replica reads them from the bucket, so nodes need not speak it. Integers are
// little-endian.
//
//	request   0 volume | 16 epoch u64 | 24 sequence number u64
//	response  for each header: length u32, header; then zero u32
const HeadersProtocol = "headers-1"

const (
	headersTimeout = 2 * time.Second // without progress; a replica then reads the bucket
	// A full socket takes more only when a third of it is free, so the owner waits for longer.
	headersSendTimeout = 30 * time.Second
	headersPiece       = 64 << 10
	headersRedial      = 10 * time.Second // after an owner has refused the connection
	headersBatch       = 1 << 20          // bytes after which a response ends
)

type headersRequest struct {
	Volume uuid.UUID
	From   volumelog.Position
}

func writeHeaders(w io.Writer, headers [][]byte) error {
	buffered := bufio.NewWriter(w)
	for _, h := range append(headers, nil) { // Flush returns any error
		_, _ = buffered.Write(binary.LittleEndian.AppendUint32(nil, uint32(len(h))))
		_, _ = buffered.Write(h)
	}
	return buffered.Flush()
}

// pieceWriter gives each piece of a response its own deadline, so that a slow link does not cut it off.
type pieceWriter struct{ conn net.Conn }

func (w pieceWriter) Write(b []byte) (written int, _ error) {
	for piece := range slices.Chunk(b, headersPiece) {
		if err := w.conn.SetWriteDeadline(time.Now().Add(headersSendTimeout)); err != nil {
			return written, err
		}
		n, err := w.conn.Write(piece)
		if written += n; err != nil {
			return written, err
		}
	}
	return written, nil
}

func readHeaders(r io.Reader) (headers [][]byte, err error) {
	for total := 0; ; {
		var n uint32
		if err := binary.Read(r, binary.LittleEndian, &n); err != nil || n == 0 {
			return headers, err
		}
		if n > volumelog.MaxHeader || total >= headersBatch {
			return nil, errGarbage
		}
		h := make([]byte, n)
		if _, err := io.ReadFull(r, h); err != nil {
			return nil, err
		}
		headers, total = append(headers, h), total+len(h)
	}
}

// ShareHeaders lets replicas follow uploads without requests to the bucket, until the Replicator
// stops. It owns the stream, of HeadersProtocol.
func (r *Replicator) ShareHeaders(s *link.Stream) {
	r.headers.Store(&headerClient{stream: s})
	r.serve(s, r.serveHeaders)
}

func (r *Replicator) serveHeaders(c net.Conn) {
	defer c.Close()
	for {
		var req headersRequest
		if binary.Read(c, binary.LittleEndian, &req) != nil {
			return
		}
		var headers [][]byte
		if v := r.volume(req.Volume); v != nil && v.enter() {
			if source, ok := v.replica.(headerKeeper); ok {
				headers = source.Headers(req.From, headersBatch)
			}
			v.leave()
		}
		if writeHeaders(pieceWriter{c}, headers) != nil {
			return
		}
	}
}

// Headers asks the volume's owner for the headers of its uploads from a position on. It returns
// none if that fails.
func (v *Volume) Headers(ctx context.Context, from volumelog.Position) [][]byte {
	client, c := v.r.headers.Load(), v.r.cluster.State().Configuration(v.id)
	if client == nil || c == nil || c.Owner == v.r.self {
		return nil
	}
	headers, err := client.ask(ctx, c.Owner, headersRequest{v.id, from})
	if err != nil {
		v.r.log.Debug("no headers from the owner", "volume", v.id, "owner", c.Owner, "err", err)
		return nil
	}
	return headers
}

// watchedReader reports the progress of a response.
type watchedReader struct {
	r     io.Reader
	watch *transfer.Watch
}

func (r watchedReader) Read(b []byte) (int, error) {
	n, err := r.r.Read(b)
	r.watch.Advance()
	return n, err
}

// headerClient has one connection to each owner, for all volumes.
type headerClient struct {
	stream *link.Stream
	owners sync.Map // node UUID to *headerConn
}

type headerConn struct {
	turn      chan struct{} // guards the rest
	conn      *link.Conn    // nil until dialled
	notBefore time.Time     // of the next dial
}

func (c *headerClient) ask(ctx context.Context, owner uuid.UUID, req headersRequest) (headers [][]byte, err error) {
	entry, _ := c.owners.LoadOrStore(owner, &headerConn{turn: make(chan struct{}, 1)})
	o := entry.(*headerConn)
	select {
	case o.turn <- struct{}{}:
		defer func() { <-o.turn }()
	case <-time.After(headersTimeout):
		return nil, context.DeadlineExceeded
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	watch := transfer.WithTimeout(ctx, headersTimeout) // the wait for the turn does not count
	defer watch.Stop()
	if o.conn == nil {
		if time.Now().Before(o.notBefore) {
			return nil, nil
		}
		if o.conn, err = c.stream.Dial(watch, owner); err != nil {
			o.notBefore = time.Now().Add(headersRedial)
			return nil, err
		}
	}
	conn := o.conn
	stop := context.AfterFunc(watch, func() { conn.NetConn().Close() })
	if err = binary.Write(conn, binary.LittleEndian, req); err == nil {
		headers, err = readHeaders(watchedReader{conn, watch})
	}
	if !stop() || err != nil {
		conn.NetConn().Close() // first, because a TLS close may wait for the peer
		conn.Close()
		o.conn = nil
	}
	return headers, err
}
