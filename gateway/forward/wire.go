package forward

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cluster/link"
	"github.com/isergate/isergate/internal/gather"
	"github.com/isergate/isergate/iser/scsi"
)

// Protocol is what the nodes speak, in this version of it: the name for Member.Stream. The forwarder dials, and the owner says ready when it takes commands.
//
// A frame is a header and a payload. Integers are little endian.
//
//	header  0 kind u8 | 1 flag u8 | 2 zero u16 | 4 task u32 | 8 payload bytes u32 | 12 count u32 | 16 offset u64
//	unit    0 volume | 16 epoch u64 | 24 ISID | 30 portal group u16 | 32 length of the initiator's name u16 | 34 length of the target's u16 | 36 the names
//	command unit | data-out expected u64 | data-in expected u64 | attribute u8 | zero u8 | length of the CDB u16 | CDB | data-out
//	result  data-out asked for u64 | data-in u64 | length of the sense data u8 | sense data | data-in
//	query   unit | epoch u64 | LSN u64 | after u64 | LBA u64 | blocks u64 | sum u64 | flags u8 (1 FUA, 2 zero)
//
// A query is a cache.Attempt. It is sent only to an owner that announced canQuery.
const Protocol = "scsi-1"

type kind uint8

const (
	ping    kind = 0 // says nothing, so that the other end hears something
	ready   kind = 1 // owner: commands of earlier connections have ended. Count has its capabilities
	command kind = 2 // flag: told, see scsi.Elsewhere. Behind it all of the data-out, or none
	want    kind = 3 // owner: data-out, count bytes from offset on
	offer   kind = 4 // owner: data-in, count bytes from offset on
	take    kind = 5 // forwarder: has room for what was offered
	data    kind = 6
	abort   kind = 7  // forwarder: the result is wanted soon
	result  kind = 8  // flag: refused, nothing was done. Count is the status, offset the volume's last LSN or 0
	reset   kind = 9  // forwarder: LOGICAL UNIT RESET, with flag CLEAR TASK SET. The payload is a unit
	lost    kind = 10 // forwarder: the nexus has ended. The payload is a unit
	query   kind = 11 // forwarder: what became of a write? The status of the result is a cache.Outcome
)

// canQuery is the capability of an owner that understands query frames.
const canQuery = 1

const (
	headerBytes = 24
	unitBytes   = 36

	// inline is how much data goes with a command or its result. More is moved by chunks, for which the forwarder has buffers.
	inline = 16 << 10
	chunk  = 128 << 10
	// gatherBytes are sent without waiting for further frames.
	gatherBytes = 64 << 10

	maxTasks  = 4096 // under way on one connection
	maxNames  = 512
	maxCDB    = 260
	maxSense  = 126
	maxFields = unitBytes + maxNames + 20 + maxCDB

	pingEvery = 500 * time.Millisecond
	// silence ends a connection.
	silence = 4 * time.Second
)

// errGarbage: no program of ours sends that.
var errGarbage = errors.New("forward: protocol error")

type header struct {
	kind   kind
	flag   bool
	task   uint32
	length uint32
	count  uint32
	offset uint64
}

func (h *header) put(b []byte) {
	clear(b[:headerBytes])
	b[0] = byte(h.kind)
	if h.flag {
		b[1] = 1
	}
	le := binary.LittleEndian
	le.PutUint32(b[4:], h.task)
	le.PutUint32(b[8:], h.length)
	le.PutUint32(b[12:], h.count)
	le.PutUint64(b[16:], h.offset)
}

// longest is the most payload that a frame has.
func (k kind) longest() uint32 {
	switch k {
	case command:
		return maxFields + inline
	case data:
		return chunk
	case result:
		return 17 + maxSense + inline
	case query:
		return unitBytes + maxNames + attemptBytes
	case reset, lost:
		return unitBytes + maxNames
	}
	return 0
}

func (h *header) get(b []byte) error {
	le := binary.LittleEndian
	*h = header{kind(b[0]), b[1] == 1, le.Uint32(b[4:]), le.Uint32(b[8:]), le.Uint32(b[12:]), le.Uint64(b[16:])}
	if b[1] > 1 || h.kind > query || h.length > h.kind.longest() {
		return fmt.Errorf("%w: frame %d with %d bytes", errGarbage, b[0], h.length)
	}
	return nil
}

// wire is one end of a connection. One goroutine reads.
type wire struct {
	c       net.Conn
	r       *bufio.Reader
	renewed time.Time // when the read deadline was set
	in      [headerBytes]byte

	inFlight atomic.Int32 // commands, which may be about to send

	mu sync.Mutex // guards what follows
	w  interface {
		io.Writer
		Buffered() int
		Flush() error
	}
	out       [headerBytes]byte
	extended  time.Time // when the write deadline was set
	gathering bool      // a sender has yielded, and will flush
}

func newWire(c net.Conn) *wire {
	w := &wire{c: c}
	if l, ok := c.(*link.Conn); ok {
		w.w = gather.NewWriter(l, l.Conn.NetConn().(*gather.Conn))
	} else {
		w.w = bufio.NewWriterSize(c, gatherBytes)
	}
	w.r = bufio.NewReaderSize(w, 512) // small, so that data is copied straight from the buffer of TLS
	return w
}

// Read implements io.Reader: it fails when nothing is heard for too long.
func (w *wire) Read(p []byte) (int, error) {
	if now := time.Now(); now.Sub(w.renewed) > pingEvery/2 {
		w.renewed = now
		if err := w.c.SetReadDeadline(now.Add(silence)); err != nil {
			return 0, err
		}
	}
	return w.c.Read(p)
}

// next returns the next frame's header.
func (w *wire) next() (h header, err error) {
	if _, err = io.ReadFull(w.r, w.in[:]); err == nil {
		err = h.get(w.in[:])
	}
	return h, err
}

func (w *wire) skip(n uint32) error {
	_, err := w.r.Discard(int(n))
	return err
}

// send writes a frame. If other commands are in flight, it first lets them add theirs, so that one
// system call sends all. A failure cuts the connection. So does a peer that does not read for too
// long, because the reader of a connection sends too.
func (w *wire) send(h header, payload ...[]byte) (err error) {
	h.length += uint32(total(payload))
	w.mu.Lock()
	defer w.mu.Unlock()
	if now := time.Now(); now.Sub(w.extended) > pingEvery/2 {
		w.extended, err = now, w.c.SetWriteDeadline(now.Add(silence))
	}
	if err == nil {
		h.put(w.out[:])
		_, err = w.w.Write(w.out[:])
	}
	for _, p := range payload {
		if err == nil {
			_, err = w.w.Write(p)
		}
	}
	if err == nil {
		err = w.flushLocked()
	}
	if err != nil {
		w.cut()
	}
	return err
}

// flushLocked sends what is buffered, or leaves that to a sender that is gathering. It may release mu meanwhile.
func (w *wire) flushLocked() error {
	if w.w.Buffered() < gatherBytes {
		if w.gathering {
			return nil
		}
		if w.inFlight.Load() > 1 {
			w.gathering = true
			w.mu.Unlock()
			runtime.Gosched()
			w.mu.Lock()
			w.gathering = false
		}
	}
	return w.w.Flush()
}

// results has memory for the payloads of result frames.
var results = sync.Pool{New: func() any { return new([]byte) }}

// beat lets the other end hear something until over is closed.
func (w *wire) beat(over <-chan struct{}) {
	t := time.NewTicker(pingEvery)
	defer t.Stop()
	for {
		select {
		case <-t.C:
			if w.send(header{kind: ping}) != nil {
				return
			}
		case <-over:
			return
		}
	}
}

// layered is a connection above a socket.
type layered interface{ NetConn() net.Conn }

var _ layered = (*link.Conn)(nil)

// cut ends the connection at once, without a word, for which the other end might let us wait.
func (w *wire) cut() {
	if t, ok := w.c.(layered); ok {
		t.NetConn().Close()
	}
	w.c.Close()
}

// unit says which logical unit is meant, in which epoch, and from which nexus.
type unit struct {
	volume uuid.UUID
	epoch  uint64
	nexus  scsi.Nexus
}

func (u *unit) append(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint64(append(b, u.volume[:]...), u.epoch)
	b = le.AppendUint16(append(b, u.nexus.ISID[:]...), u.nexus.PortalGroup)
	b = le.AppendUint16(b, uint16(len(u.nexus.InitiatorName)))
	b = le.AppendUint16(b, uint16(len(u.nexus.TargetName)))
	return append(append(b, u.nexus.InitiatorName...), u.nexus.TargetName...)
}

// fields reads a payload. After the first that is not there, all are empty.
type fields struct {
	b   []byte
	bad bool
}

func (f *fields) take(n int) []byte {
	if f.bad = f.bad || n > len(f.b); f.bad {
		return make([]byte, min(n, 1<<16))
	}
	b := f.b[:n:n]
	f.b = f.b[n:]
	return b
}

func (f *fields) u8() uint8   { return f.take(1)[0] }
func (f *fields) u16() uint16 { return binary.LittleEndian.Uint16(f.take(2)) }
func (f *fields) u64() uint64 { return binary.LittleEndian.Uint64(f.take(8)) }

func (f *fields) unit() (u unit) {
	u.volume, u.epoch = uuid.UUID(f.take(16)), f.u64()
	u.nexus.ISID, u.nexus.PortalGroup = [6]byte(f.take(6)), f.u16()
	initiator, target := int(f.u16()), int(f.u16())
	f.bad = f.bad || initiator+target > maxNames
	if !f.bad {
		u.nexus.InitiatorName, u.nexus.TargetName = string(f.take(initiator)), string(f.take(target))
	}
	return u
}

// request is a command without its data.
type request struct {
	unit
	out, in   int64
	attribute scsi.TaskAttribute
	cdb       []byte
}

func (r *request) size() int {
	return unitBytes + len(r.nexus.InitiatorName) + len(r.nexus.TargetName) + 20 + len(r.cdb)
}

func (r *request) append(b []byte) []byte {
	le := binary.LittleEndian
	b = le.AppendUint64(le.AppendUint64(r.unit.append(b), uint64(r.out)), uint64(r.in))
	return append(le.AppendUint16(append(b, byte(r.attribute), 0), uint16(len(r.cdb))), r.cdb...)
}

// decodeRequest returns a command and the data-out that came with it.
func decodeRequest(b []byte) (r request, out []byte, err error) {
	f := fields{b: b}
	r.unit = f.unit()
	r.out, r.in = int64(f.u64()), int64(f.u64())
	r.attribute = scsi.TaskAttribute(f.u8())
	f.u8()
	n := int(f.u16())
	r.cdb = f.take(n)
	if f.bad || n == 0 || n > maxCDB || r.out < 0 || r.in < 0 || len(f.b) > 0 && int64(len(f.b)) != r.out || len(f.b) == 0 && r.out > 0 && r.out <= inline {
		return r, nil, fmt.Errorf("%w: a command of %d bytes", errGarbage, len(b))
	}
	return r, f.b, nil
}

func appendResult(b []byte, r *scsi.Result) []byte {
	le := binary.LittleEndian
	sense := r.Sense[:min(len(r.Sense), maxSense)]
	return append(append(le.AppendUint64(le.AppendUint64(b, uint64(r.DataOut)), uint64(r.DataIn)), byte(len(sense))), sense...)
}

// decodeResult returns a result and the data-in that came with it.
func decodeResult(h header, b []byte) (r scsi.Result, in []byte, err error) {
	f := fields{b: b}
	r = scsi.Result{Status: scsi.Status(h.count), DataOut: int64(f.u64()), DataIn: int64(f.u64())}
	if n := int(f.u8()); n > 0 {
		r.Sense = slices.Clone(f.take(n)) // b is reused
	}
	if f.bad || h.count > 0xFF {
		return r, nil, fmt.Errorf("%w: a result of %d bytes", errGarbage, len(b))
	}
	return r, f.b, nil
}
