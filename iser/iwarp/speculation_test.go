package iwarp

import (
	"bytes"
	"math"
	"math/rand/v2"
	"slices"
	"testing"

	"github.com/isergate/isergate/internal/testtier"
	"github.com/isergate/isergate/iser/rdma"
)

// Responses in segments of sizes that change all the time, with other messages in between, in pieces of any size: whatever was guessed of what comes, every
// sink holds what its response carried, and nothing else is written.
func TestGuesses(t *testing.T) {
	testtier.SlowUnderRace(t)
	rnd := rand.New(rand.NewPCG(1, 0))
	for range 400 {
		m := newMachine(t, true, 0)
		m.q.reads.pop()
		m.q.reads.init(8)
		var stream []byte
		var want, got [][]byte
		var sinks [][]byte
		for k := range 8 {
			size := 1 + rnd.IntN([]int{600, 3000, 40_000}[rnd.IntN(3)])
			mem := make([]byte, size+20)
			a := rnd.IntN(size + 1)
			m.q.reads.push(uint32(k+1), 1000, &sendWQE{sge: []rdma.SGE{{Buf: mem[:a]}, {Buf: mem[a+10 : size+10]}}})
			p := pattern(rnd.Uint64(), make([]byte, size))
			w := make([]byte, size+20)
			copy(w, p[:a])
			copy(w[a+10:], p[a:])
			want, sinks = append(want, w), append(sinks, mem)
			typical := 1 + rnd.IntN(size)
			for at := 0; at < size; {
				n := min(typical, size-at)
				if rnd.IntN(6) == 0 {
					n = 1 + rnd.IntN(size-at)
				}
				if rnd.IntN(10) == 0 {
					stream = append(stream, fpdu(true, segment{op: opWrite, tagged: true, last: true, stag: m.writable, to: m.base}, pattern(1, make([]byte, rnd.IntN(1000))))...)
				}
				stream = append(stream, fpdu(true, segment{op: opReadResponse, tagged: true, stag: uint32(k + 1), to: 1000 + uint64(at), last: at+n == size}, p[at:at+n])...)
				at += n
			}
		}
		max := []int{30, 3000, 200_000}[rnd.IntN(3)]
		for _, e := range m.feed(stream, func() int { return 1 + rnd.IntN(max) }, true) {
			switch e.kind {
			case eventRead:
				got = append(got, sinks[len(got)])
			case eventFault:
				t.Fatalf("after %d of 8 Reads: %v", len(got), e.fault)
			}
		}
		if len(got) != 8 {
			t.Fatalf("%d of 8 Reads are complete", len(got))
		}
		for k := range got {
			if !bytes.Equal(got[k], want[k]) {
				t.Fatalf("Read %d differs", k)
			}
		}
		m.check(t)
	}
}

// Reads whose sinks are the same memory, as those of who throws the bytes away: what is in it is nobody's, but the stream must stay whole.
func TestSinksOverlap(t *testing.T) {
	const seed = 1
	for _, o := range []Options{{MaxULPDU: 1442}, {MaxULPDU: 8942, NoCRC: true}, {MaxULPDU: 600}} {
		rnd := rand.New(rand.NewPCG(seed, uint64(o.MaxULPDU)))
		i, r := pair(t, overTCP, o, o)
		w := r.bind(0, 64<<10, rdma.RemoteRead)
		pattern(seed, r.buf)
		under := 0
		for range 400 {
			n := 600 + rnd.IntN(12_000)
			at := rnd.IntN(3) * 500
			i.send(rdma.SendWR{Op: rdma.OpRead, Flags: rdma.Signaled, RKey: w.RKey(), RemoteAddr: w.Addr(), SGE: []rdma.SGE{i.sge(at, n/2), i.sge(at+n/4, n-n/2)}})
			if under++; under == 8 {
				i.good(under)
				under = 0
			}
		}
		i.qp.Close()
		r.qp.Close()
		w.Close()
	}
}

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
