package iwarp

import (
	"bytes"
	"math"
	"slices"
	"testing"

	"github.com/isergate/isergate/iser/rdma"
)

// Once the peer's segment size is known, Read Responses land in their sinks without a copy.
// The receiver is fed directly, because on a socket the count depends on the scheduler: bytes are
// copied if a read ends within a header, or was laid out before their Read was posted.
func TestReadsAreNotCopied(t *testing.T) {
	const size, depth = 256 << 10, 3
	source := pattern(1, make([]byte, size))
	for _, ulpdu := range []int{maxULPDU, 8942, 1442} {
		m := &machine{}
		m.q.tags = newTagTable()
		m.q.recvs.init(1, false)
		m.q.reads.init(depth)
		m.receiver.init(true, 0, &m.q)

		// read posts n Reads, each into a sink of three parts, and delivers their responses.
		read := func(n int) {
			var stream []byte
			var sinks [][]rdma.SGE
			var cuts []int
			mem := make([]byte, n*(size+1000))
			for k := range n {
				b := mem[k*(size+1000):]
				sink := []rdma.SGE{{Buf: b[1:100_001]}, {Buf: b[100_100:104_196]}, {Buf: b[104_500 : size+404]}}
				sinks = append(sinks, sink)
				m.q.reads.push(fuzzTag, 0, &sendWQE{sge: sink})
				at := 0
				for payload := range slices.Chunk(source, ulpdu-taggedLen) {
					if at%3 == 0 { // the socket runs dry in the middle of this segment
						cuts = append(cuts, len(stream)+lengthLen+taggedLen+len(payload)/2)
					}
					seg := segment{op: opReadResponse, tagged: true, stag: fuzzTag, to: uint64(at), last: at+len(payload) == size}
					stream = append(stream, fpdu(true, seg, payload)...)
					at += len(payload)
				}
			}
			from := 0
			for _, to := range append(cuts, len(stream)) {
				m.feed(stream[from:to], func() int { return math.MaxInt }, true)
				from = to
			}
			for k, sink := range sinks {
				if !bytes.Equal(slices.Concat(sink[0].Buf, sink[1].Buf, sink[2].Buf), source) {
					t.Fatalf("ULPDUs of %d: Read %d of %d has wrong bytes", ulpdu, k, n)
				}
			}
		}

		read(1) // learns the segment size
		m.copied = 0
		read(depth)
		if m.copied != 0 {
			t.Errorf("ULPDUs of %d: %d bytes of %d were copied", ulpdu, m.copied, depth*size)
		}
	}
}
