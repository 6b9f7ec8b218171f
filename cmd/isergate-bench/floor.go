package main

import (
	"bufio"
	"context"
	byteorder "encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"strconv"
	"sync"

	"github.com/zeebo/xxh3"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/iser/iscsi/pdu"
	"github.com/isergate/isergate/objectstore"
)

// floorArg makes this program the floor target.
const floorArg = "floor-target"

// largeSegment is the longest write that the floor and tgt take in one PDU.
const largeSegment = 1 << 20

// floorConfig is the floor's standard input.
type floorConfig struct {
	Journal  string // a pre-zeroed file, as large as the LUN
	Bucket   string
	Replicas []*floorReplica
}

// floor does the least that a durable gateway must: it hashes, appends, syncs, answers and uploads
// writes. It has no maps and cannot read. It serves one session of this program's initiator at a
// time, whose writes are immediate data. SYNCHRONIZE CACHE waits for the uploads.
type floor struct {
	journal  floorJournal
	replicas []*floorReplica
	bucket   objectstore.Bucket
	free     chan []byte // empty objects
	batches  chan floorBatch
	failed   chan error

	// These belong to the receiver.
	object []byte
	sum    uint64 // stands for the checksums of records
}

// floorBatch is the commands that arrived together.
type floorBatch struct {
	conn    net.Conn
	data    []byte // follows that of the previous batch in memory, unless that ended an object
	answers []byte
	upload  []byte // the object that the batch ends, if any
	drain   bool   // answer after all uploads
}

// serveFloor writes its address to out, reads a floorConfig, and serves until in ends.
func serveFloor(in io.Reader, out io.Writer) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	if err := json.NewEncoder(out).Encode(l.Addr().String()); err != nil {
		return err
	}
	var config floorConfig
	if err := json.NewDecoder(in).Decode(&config); err != nil {
		return err
	}
	f := &floor{free: make(chan []byte, destageParallel+1), batches: make(chan floorBatch, 128), failed: make(chan error)}
	if f.journal, err = openFloorJournal(config.Journal); err != nil {
		return err
	}
	f.replicas = config.Replicas
	for _, r := range f.replicas {
		if err := r.dial(); err != nil {
			return err
		}
	}
	if f.bucket, err = objectstore.Open(context.Background(), config.Bucket, objectstore.Options{Credentials: standInServer("").Credentials()}); err != nil {
		return err
	}
	for range cap(f.free) {
		f.free <- vfs.AlignedBytes(objectBytes + largeSegment)[:0]
	}
	f.object = <-f.free
	go func() { f.failed <- f.commit() }()
	go func() { f.failed <- f.accept(l) }()
	go func() {
		_, err := io.Copy(io.Discard, in)
		f.failed <- err
	}()
	return <-f.failed
}

func (f *floor) accept(l net.Listener) error {
	for {
		c, err := l.Accept()
		if err != nil {
			return err
		}
		if err := f.receive(c); err != nil {
			return fmt.Errorf("floor: %w", err)
		}
	}
}

// receive reads a session's data straight into objects, and queues batches.
func (f *floor) receive(c net.Conn) error {
	defer c.Close()
	in := bufio.NewReaderSize(c, 32*(pdu.HeaderLen+rawBlock))
	batch, start := floorBatch{conn: c}, len(f.object)
	var request pdu.Header
	for status := pdu.Serial(0); ; status++ {
		if _, err := io.ReadFull(in, request[:]); err != nil {
			return nil // the initiator has left
		}
		n := request.DataLength()
		if n > largeSegment {
			return fmt.Errorf("a segment of %d bytes exceeds %d", n, largeSegment)
		}
		data := f.object[len(f.object):][:n]
		if _, err := io.ReadFull(in, data[:n+pdu.Padding(n)]); err != nil {
			return err
		}
		answer, payload, err := f.execute(&request, data, &batch)
		if err != nil {
			return err
		}
		next := request.CmdSN()
		if !request.Immediate() {
			next++
		}
		answer.SetStatSN(status)
		answer.SetWindow(next, next+127)
		answer.SetDataLength(len(payload))
		batch.answers = append(append(batch.answers, answer[:]...), payload...)
		batch.answers = append(batch.answers, make([]byte, pdu.Padding(len(payload)))...)
		batch.data = f.object[start:]
		if len(f.object) >= objectBytes || batch.drain {
			batch.upload = f.object
		} else if in.Buffered() > 0 && len(batch.data) < largeSegment {
			continue
		}
		if f.batches <- batch; batch.upload != nil {
			f.object = <-f.free
		}
		batch, start = floorBatch{conn: c}, len(f.object)
	}
}

// execute returns the answer to a request, without its sequence numbers.
func (f *floor) execute(request *pdu.Header, data []byte, batch *floorBatch) (answer pdu.Header, payload []byte, err error) {
	const readCapacity10, readCapacity16, synchronize10, synchronize16, sector = 0x25, 0x9e, 0x35, 0x91, 512
	switch request.Opcode() {
	case pdu.OpLoginRequest:
		return floorLogin(request, data)
	case pdu.OpLogoutRequest:
		(&pdu.LogoutResponse{ITT: request.ITT()}).Encode(&answer)
		return answer, nil, nil
	case pdu.OpNopOut:
		(&pdu.NopIn{ITT: request.ITT(), TTT: pdu.ReservedTag}).Encode(&answer)
		return answer, data, nil
	}
	var c pdu.SCSICommand
	if err := c.Decode(request); err != nil {
		return answer, nil, err
	}
	switch op := c.CDB[0]; {
	case c.Read && c.EDTL <= largeSegment:
		payload = make([]byte, max(c.EDTL, 12))
		switch last := uint64(f.journal.size/sector - 1); op {
		case readCapacity10:
			byteorder.BigEndian.PutUint32(payload, uint32(min(last, 1<<32-1)))
			byteorder.BigEndian.PutUint32(payload[4:], sector)
		case readCapacity16:
			byteorder.BigEndian.PutUint64(payload, last)
			byteorder.BigEndian.PutUint32(payload[8:], sector)
		}
		(&pdu.DataIn{Final: true, HasStatus: true, ITT: c.ITT, TTT: pdu.ReservedTag}).Encode(&answer)
		return answer, payload[:c.EDTL], nil
	case int(c.EDTL) != len(data) || len(data)%rawBlock != 0:
		return answer, nil, fmt.Errorf("a transfer of %d bytes is not whole blocks of immediate data", c.EDTL)
	case op == synchronize10, op == synchronize16:
		batch.drain = true
	}
	f.object, f.sum = f.object[:len(f.object)+len(data)], f.sum^xxh3.Hash(data)
	(&pdu.SCSIResponse{ITT: c.ITT}).Encode(&answer)
	return answer, nil, nil
}

// floorLogin accepts the initiator's offers, without authentication or digests.
func floorLogin(request *pdu.Header, data []byte) (answer pdu.Header, text []byte, err error) {
	var login pdu.LoginRequest
	if err := login.Decode(request); err != nil {
		return answer, nil, err
	}
	offers, err := pdu.ParseText(data)
	for _, p := range offers {
		switch p.Key {
		case "InitiatorName", "InitiatorAlias", "SessionType":
			continue
		case "TargetName":
			p = pdu.Pair{Key: "TargetPortalGroupTag", Value: "1"}
		case "AuthMethod", "HeaderDigest", "DataDigest":
			p.Value = "None"
		case "MaxRecvDataSegmentLength":
			p.Value = strconv.Itoa(largeSegment)
		}
		text = pdu.AppendPair(text, p.Key, p.Value)
	}
	r := pdu.LoginResponse{Transit: login.Transit, CSG: login.CSG, NSG: login.NSG, ISID: login.ISID, ITT: login.ITT}
	if r.NSG == pdu.StageFullFeature {
		r.TSIH = 1
	}
	r.Encode(&answer)
	return answer, text, err
}

// commit stores all queued batches with one write and one sync, and answers them with one send.
func (f *floor) commit() error {
	var uploads sync.WaitGroup
	for number := 0; ; number++ {
		b := <-f.batches
		for b.upload == nil && len(f.batches) > 0 {
			next := <-f.batches
			next.data, next.answers = b.data[:len(b.data)+len(next.data)], append(b.answers, next.answers...)
			b = next
		}
		if len(b.data) > 0 {
			if err := f.store(b.data); err != nil {
				return err
			}
		}
		if b.upload != nil {
			uploads.Go(func() { f.upload(number, b.upload) })
		}
		if b.drain {
			uploads.Wait()
		}
		_, _ = b.conn.Write(b.answers) // the initiator reports missing answers
	}
}

// store syncs data here and on the replicas at the same time.
func (f *floor) store(data []byte) (err error) {
	for _, r := range f.replicas {
		err = errors.Join(err, r.send(data))
	}
	err = errors.Join(err, f.journal.commit(data))
	for _, r := range f.replicas {
		err = errors.Join(err, r.await())
	}
	return err
}

// upload hashes an object's frames, and puts it with a CRC.
func (f *floor) upload(number int, object []byte) {
	var sum uint64
	for frame := range slices.Chunk(object, frameBytes) {
		sum ^= xxh3.Hash(frame)
	}
	if err := f.bucket.PutIfAbsent(context.Background(), fmt.Sprintf("log/%d-%x", number, sum), object); err != nil {
		f.failed <- err
	}
	f.free <- object[:0]
}
