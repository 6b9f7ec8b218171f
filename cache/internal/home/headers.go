package home

import (
	"slices"
	"sync"

	"github.com/isergate/isergate/objectstore/volumelog"
)

// Headers keeps the encoded headers of the objects that a node has uploaded last, for the replicas
// of its volumes. The zero value is ready for use. Safe for concurrent use.
type Headers struct {
	mu     sync.Mutex
	byName map[headerName][]byte
	order  []headerName // oldest first
	bytes  int
}

// headersBytes lasts for seconds at the highest rate of uploads. Replicas ask within a second.
const headersBytes = 16 << 20

// headerName has the writer, because positions recur after a bucket is rolled back.
type headerName struct {
	writer *volumelog.Writer
	seq    uint64
}

func (c *Headers) add(name headerName, header []byte) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.byName == nil {
		c.byName = map[headerName][]byte{}
	}
	if c.byName[name] != nil {
		return
	}
	c.byName[name], c.order, c.bytes = header, append(c.order, name), c.bytes+len(header)
	for ; c.bytes > headersBytes; c.order = c.order[1:] {
		c.bytes -= len(c.byName[c.order[0]])
		delete(c.byName, c.order[0])
	}
}

func (c *Headers) get(name headerName) []byte {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.byName[name]
}

// Uploaded keeps what readers and replicas need of an object that this node has put.
func (h *Home) Uploaded(o Object, body []byte) {
	h.Counters.count(o)
	h.Remember(o.Header)
	h.Usage().NoteUpload(o.Header)
	if h.env.Replicated {
		h.opt.Headers.add(headerName{h.Writer(), o.Header.Seq}, slices.Clone(body[:int(o.Header.HeaderBlocks)*volumelog.HeaderBlock]))
	}
}

// Headers returns the encoded headers of consecutive objects from a position on, until they exceed
// limit bytes. It has only recent objects of this node's epoch that are in the map.
func (h *Home) Headers(from volumelog.Position, limit int) (headers [][]byte) {
	w, end := h.Writer(), h.At().Position
	if w == nil || from.Epoch != w.Epoch() || end.Epoch != w.Epoch() {
		return nil
	}
	for seq := from.Seq; seq < end.Seq && limit > 0; seq++ {
		header := h.opt.Headers.get(headerName{w, seq})
		if header == nil {
			break
		}
		headers, limit = append(headers, header), limit-len(header)
	}
	return headers
}
