package replicator

import (
	"encoding/binary"
	"errors"
	"fmt"
	"io"

	"github.com/google/uuid"

	"github.com/isergate/isergate/cache/journal"
	"github.com/isergate/isergate/cluster/replication"
)

// Protocol is what the nodes speak, in this version of it: the name for Member.Stream. A node dials the others for what it says as an owner; they answer on the same connection.
//
// A frame is a header, and behind a Hello its spans, behind an Append at most one record with its payload. Integers are little endian; what has no meaning is zero.
//
//	header  0 kind u8 | 1 zero | 4 count u32, of spans or records | 8 volume | 24 epoch u64 | 32 connection u64 | 40 LSN u64
//	        48 Hello: base u64, zero u64. Welcome: incarnation. Append: committed u64, in the bucket u64 | 64 digest of the record at LSN u32 | 68 zero u32
//	        Position: 32 epoch of the last record u64 | 40 its LSN u64 | 48 incarnation | 64 committed u64. Ping: 8 features u8
//	span    0 epoch u64 | 8 first LSN u64
//	record  0 epoch u64 | 8 kind u8 | 9 flags u8 | 10 zero | 12 payload bytes u32 | 16 offset u64 | 24 length u64 | 32 digest u32 | 36 zero u32
const Protocol = "replicate-1"

const (
	headerBytes = 72
	spanBytes   = 16
	recordBytes = 40

	maxSpans   = 1 << 20   // of a lineage; memory for them is taken as they come
	maxPayload = 256 << 20 // above what any journal takes
)

// Kinds of messages that a Node does not know.
const (
	ping  replication.MessageKind = 0 // says nothing, so that the other end hears something
	again replication.MessageKind = 6 // replica: it has the volume now, or can go on with it: say Hello
)

// errGarbage: no program of ours sends that.
var errGarbage = errors.New("replicator: protocol error")

// putHeader writes the header of a frame. What m has of no use for its kind is left out.
func putHeader(b []byte, volume uuid.UUID, m *replication.Message, count int) {
	clear(b[:headerBytes])
	le := binary.LittleEndian
	b[0] = byte(m.Kind)
	copy(b[8:], volume[:])
	le.PutUint64(b[24:], uint64(m.Epoch))
	if m.Kind == replication.Refuse || m.Kind == replication.Query {
		return
	}
	le.PutUint64(b[32:], m.Conn)
	switch m.Kind {
	case replication.Hello:
		le.PutUint32(b[4:], uint32(count))
		le.PutUint64(b[48:], uint64(m.Lineage.Base))
	case replication.Welcome:
		le.PutUint64(b[40:], uint64(m.LSN))
		copy(b[48:], m.Incarnation[:])
	case replication.Append:
		le.PutUint32(b[4:], uint32(count))
		le.PutUint64(b[40:], uint64(m.LSN))
		le.PutUint64(b[48:], uint64(m.Commit))
		le.PutUint64(b[56:], uint64(m.Object))
		le.PutUint32(b[64:], m.Sum)
	case replication.Position:
		le.PutUint64(b[32:], uint64(m.LastEpoch))
		le.PutUint64(b[40:], uint64(m.LSN))
		copy(b[48:], m.Incarnation[:])
		le.PutUint64(b[64:], uint64(m.Commit))
	case replication.Ack:
		le.PutUint64(b[40:], uint64(m.LSN))
	}
}

// header reads what putHeader wrote into m, and refuses everything else.
func header(b []byte, m *replication.Message) (volume uuid.UUID, count int, err error) {
	le := binary.LittleEndian
	*m = replication.Message{
		Kind: replication.MessageKind(b[0]), Epoch: replication.Epoch(le.Uint64(b[24:])), Conn: le.Uint64(b[32:]), LSN: replication.LSN(le.Uint64(b[40:])),
	}
	volume, count = uuid.UUID(b[8:24]), int(le.Uint32(b[4:]))
	ok := m.Epoch > 0 && (m.Conn > 0 || m.Kind == replication.Refuse)
	switch m.Kind {
	case replication.Hello:
		m.Lineage.Base = replication.LSN(le.Uint64(b[48:]))
		ok = ok && count <= maxSpans
	case replication.Welcome:
		copy(m.Incarnation[:], b[48:])
		ok = ok && m.Incarnation != replication.Incarnation{}
	case replication.Append:
		m.Commit, m.Object, m.Sum = replication.LSN(le.Uint64(b[48:])), replication.LSN(le.Uint64(b[56:])), le.Uint32(b[64:])
		ok = ok && count <= 1
	case replication.Ack, replication.Refuse:
	case replication.Query:
		ok = m.Epoch > 0
	case replication.Position:
		m.Conn, m.LastEpoch, m.Commit = 0, replication.Epoch(m.Conn), replication.LSN(le.Uint64(b[64:]))
		copy(m.Incarnation[:], b[48:])
		ok = m.Epoch > 0
	case ping, again:
		ok = m.Epoch == 0 && m.Conn == 0
	default:
		ok = false
	}
	var same [headerBytes]byte
	if putHeader(same[:], volume, m, count); !ok || same != [headerBytes]byte(b) {
		return volume, 0, fmt.Errorf("%w: a header of %v", errGarbage, m.Kind)
	}
	return volume, count, nil
}

func putSpan(b []byte, s replication.Span) {
	binary.LittleEndian.PutUint64(b, uint64(s.Epoch))
	binary.LittleEndian.PutUint64(b[8:], uint64(s.First))
}

// spans reads the spans behind a Hello: epochs and LSNs ascend.
func spans(r io.Reader, n int) ([]replication.Span, error) {
	var all []replication.Span
	var b [256 * spanBytes]byte
	for len(all) < n {
		k := min(n-len(all), 256)
		if _, err := io.ReadFull(r, b[:k*spanBytes]); err != nil {
			return nil, err
		}
		for i := range k {
			s := replication.Span{Epoch: replication.Epoch(binary.LittleEndian.Uint64(b[i*spanBytes:])), First: replication.LSN(binary.LittleEndian.Uint64(b[i*spanBytes+8:]))}
			if last := len(all) - 1; s.Epoch == 0 || last >= 0 && (s.Epoch <= all[last].Epoch || s.First <= all[last].First) {
				return nil, fmt.Errorf("%w: a lineage with epoch %d from LSN %d", errGarbage, s.Epoch, s.First)
			}
			all = append(all, s)
		}
	}
	return all, nil
}

func putRecord(b []byte, r *journal.Record) {
	clear(b[:recordBytes])
	le := binary.LittleEndian
	le.PutUint64(b, r.Epoch)
	b[8], b[9] = byte(r.Kind), r.Flags
	le.PutUint32(b[12:], r.PayloadBytes)
	le.PutUint64(b[16:], r.Offset)
	le.PutUint64(b[24:], r.Length)
	le.PutUint32(b[32:], r.Digest)
}

// record reads what putRecord wrote. Whether it fits a volume is the replica's to say.
func record(b []byte) (r journal.Record, err error) {
	le := binary.LittleEndian
	r = journal.Record{
		Epoch: le.Uint64(b), Kind: journal.Kind(b[8]), Flags: b[9], PayloadBytes: le.Uint32(b[12:]), Offset: le.Uint64(b[16:]), Length: le.Uint64(b[24:]), Digest: le.Uint32(b[32:]),
	}
	ok := r.Epoch > 0 && r.PayloadBytes <= maxPayload && r.Offset+r.Length >= r.Offset
	switch r.Kind {
	case journal.KindData:
		ok = ok && r.PayloadBytes > 0 && r.Length == uint64(r.PayloadBytes)
	case journal.KindZero, journal.KindFence:
		ok = ok && r.PayloadBytes == 0
	case journal.KindSame:
		ok = ok && r.PayloadBytes > 0 && r.Length >= uint64(r.PayloadBytes)
	case journal.KindNote:
		ok = ok && r.PayloadBytes <= journal.MaxNoteBytes
	default:
		ok = false
	}
	var same [recordBytes]byte
	if putRecord(same[:], &r); !ok || same != [recordBytes]byte(b) {
		return r, fmt.Errorf("%w: a %v record of %d bytes with %d bytes of payload", errGarbage, r.Kind, r.Length, r.PayloadBytes)
	}
	return r, nil
}
