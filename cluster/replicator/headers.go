package replicator

import (
	"bufio"
	"context"
	"encoding/binary"
	"io"
	"net"
	"sync"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache"
	"github.com/isergate/isergate/cluster/link"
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
	headersTimeout = 2 * time.Second
	headersRedial  = 10 * time.Second // after an owner has refused the connection
	headersBatch   = 1 << 20          // bytes after which a response ends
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
		if c.SetWriteDeadline(time.Now().Add(headersTimeout)) != nil || writeHeaders(c, headers) != nil {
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
	ctx, cancel := context.WithTimeout(ctx, headersTimeout)
	defer cancel()
	headers, err := client.ask(ctx, c.Owner, headersRequest{v.id, from})
	if err != nil {
		v.r.log.Debug("no headers from the owner", "volume", v.id, "owner", c.Owner, "err", err)
		return nil
	}
	return headers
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
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	if o.conn == nil {
		if time.Now().Before(o.notBefore) {
			return nil, nil
		}
		if o.conn, err = c.stream.Dial(ctx, owner); err != nil {
			o.notBefore = time.Now().Add(headersRedial)
			return nil, err
		}
	}
	conn := o.conn
	stop := context.AfterFunc(ctx, func() { conn.NetConn().Close() })
	if err = binary.Write(conn, binary.LittleEndian, req); err == nil {
		headers, err = readHeaders(conn)
	}
	if !stop() || err != nil {
		conn.NetConn().Close() // first, because a TLS close may wait for the peer
		conn.Close()
		o.conn = nil
	}
	return headers, err
}
