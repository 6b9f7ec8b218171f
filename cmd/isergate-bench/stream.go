package main

import (
	"bufio"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/big"
	"net"
	"slices"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/isergate/isergate/cache/vfs"
	"github.com/isergate/isergate/iser/initiator/bench"
)

// streamArg makes this program the far end of a bare TCP stream.
const streamArg = "tcp-stream"

// headerBytes is what goes with each command and each answer: the basic header of iSCSI.
const headerBytes = 48

// shape is what the near end of a bare stream tells the far end first.
type shape struct {
	Request int  `json:"request"` // bytes
	Answer  int  `json:"answer"`
	TLS     bool `json:"tls"` // both go encrypted

	File string `json:"file,omitempty"` // pre-zeroed: the far end appends the requests and syncs them, all that have come at once, before it answers

	Batches bool `json:"batches,omitempty"` // the near end is a floorReplica, and only File counts
}

// encrypted is the far end of a connection as nodes have them, less the question who is there.
func encrypted(c net.Conn) (net.Conn, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	own := &x509.Certificate{SerialNumber: big.NewInt(1), NotAfter: time.Now().Add(time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, own, own, key.Public(), key)
	if err != nil {
		return nil, err
	}
	return tls.Server(c, &tls.Config{MinVersion: tls.VersionTLS13, Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}}}), nil
}

// streamTarget is the far end: for each request of so many bytes it sends an answer of so many. It reads and writes as much at
// once as there is, knows no protocol, and looks at nothing. It writes its address to out and serves until in ends.
func streamTarget(in io.Reader, out io.Writer) error {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		return err
	}
	if err := json.NewEncoder(out).Encode(l.Addr().String()); err != nil {
		return err
	}
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go func() {
				defer c.Close()
				_ = answer(c) // the near end sees what is missing
			}()
		}
	}()
	_, err = io.Copy(io.Discard, in)
	return err
}

func answer(c net.Conn) error {
	r := bufio.NewReaderSize(c, 4096)
	line, err := r.ReadBytes('\n')
	if err != nil {
		return err
	}
	var s shape
	if err := json.Unmarshal(line, &s); err != nil {
		return err
	}
	if !s.Batches && (s.Request < 1 || s.Answer < 1) || r.Buffered() > 0 {
		return errors.New("not the shape of a stream")
	}
	if _, err := c.Write([]byte{'\n'}); err != nil { // requests may come
		return err
	}
	if s.Batches {
		return answerBatches(c, s.File)
	}
	answers := make([]byte, max(s.Answer, 1<<20/s.Answer*s.Answer))
	if s.File != "" {
		return answerSynced(c, &s, answers)
	}
	if s.TLS {
		if c, err = encrypted(c); err != nil {
			return err
		}
	}
	buf := make([]byte, max(s.Request, 256<<10))
	pending := 0 // bytes of requests that were not answered
	for {
		n, err := c.Read(buf)
		if err != nil {
			return err
		}
		pending += n
		for pending >= s.Request {
			k := min(pending/s.Request, len(answers)/s.Answer)
			if _, err := c.Write(answers[:k*s.Answer]); err != nil {
				return err
			}
			pending -= k * s.Request
		}
	}
}

// buffered is a connection that says how much has come.
type buffered struct {
	net.Conn
	in *bufio.Reader
}

func (b *buffered) Read(p []byte) (int, error) { return b.in.Read(p) }

// answerSynced is answer for a shape with a file.
func answerSynced(c net.Conn, s *shape, answers []byte) error {
	f, size, err := openRaw(s.File, true)
	if err != nil {
		return err
	}
	defer f.Close()
	b := &buffered{c, bufio.NewReaderSize(c, 1<<20)}
	if c = b; s.TLS {
		if c, err = encrypted(b); err != nil {
			return err
		}
	}
	buf := vfs.AlignedBytes(4 << 20)
	var have int
	var at int64
	for {
		n, err := c.Read(buf[have:])
		if err != nil {
			return err
		}
		have += n
		k := have / s.Request
		if k == 0 || b.in.Buffered() > 0 && have < len(buf)/2 {
			continue
		}
		done := k * s.Request
		blocks := (done + rawBlock - 1) / rawBlock * rawBlock
		if at+int64(blocks) > size {
			at = 0
		}
		if _, err := f.WriteAt(buf[:blocks], at); err != nil {
			return err
		}
		if err := unix.Fdatasync(int(f.Fd())); err != nil {
			return err
		}
		at += int64(blocks)
		if _, err := c.Write(answers[:k*s.Answer]); err != nil {
			return err
		}
		have = copy(buf, buf[done:have])
	}
}

// dialStream returns a connection to a far end that knows the shape.
func dialStream(ctx context.Context, address string, s shape) (net.Conn, error) {
	c, err := new(net.Dialer).DialContext(ctx, "tcp", address)
	if err != nil {
		return nil, err
	}
	text, err := json.Marshal(s)
	if err == nil {
		_, err = c.Write(append(text, '\n'))
	}
	if err == nil {
		_, err = io.ReadFull(c, make([]byte, 1))
	}
	if err == nil && s.TLS {
		t := tls.Client(c, &tls.Config{MinVersion: tls.VersionTLS13, InsecureSkipVerify: true}) // it is a process of this program's
		err = t.HandshakeContext(ctx)
		c = t
	}
	if err != nil {
		c.Close()
		return nil, err
	}
	return c, nil
}

// stream keeps depth requests in flight for a duration, each to all far ends, and returns what it measured. Payload is what counts of a
// request and its answer together.
func stream(ctx context.Context, far []*bareStream, s shape, depth, payload int, d time.Duration) (_ rawResult, err error) {
	defer func() {
		if err != nil {
			err = fmt.Errorf("bare stream: %w", errors.Join(err, ctx.Err()))
		}
	}()
	var ends []net.Conn
	for _, f := range far {
		s.File = f.file
		c, err := dialStream(ctx, f.address, s)
		if err != nil {
			return rawResult{}, err
		}
		defer c.Close()
		defer context.AfterFunc(ctx, func() { c.Close() })()
		ends = append(ends, c)
	}
	buf := make([]byte, max(s.Answer, 256<<10))
	requests := make([]byte, depth*s.Request)
	started := make([]time.Time, depth) // a ring: answers come in order
	var hist bench.Histogram
	var sent, answered uint64
	pending := make([]int, len(ends)) // bytes of answers that not all have given
	// One goroutine does: requests or answers are so small that all in flight fit in the buffers of the connection, ...
	send := func(n int, now time.Time) error {
		for range n {
			started[sent%uint64(depth)] = now
			sent++
		}
		b := requests[:n*s.Request]
		errs := make([]error, len(ends))
		var others sync.WaitGroup
		for i, c := range ends[1:] {
			if len(b) > 128<<10 { // ... but where two far ends have much to read at once
				others.Go(func() { _, errs[i+1] = c.Write(b) })
			} else {
				_, errs[i+1] = c.Write(b)
			}
		}
		_, errs[0] = ends[0].Write(b)
		others.Wait()
		return errors.Join(errs...)
	}
	begin, used := time.Now(), ownCPU()
	end := begin.Add(d)
	if err := send(depth, begin); err != nil {
		return rawResult{}, err
	}
	for answered < sent {
		for i, c := range ends {
			for pending[i] < s.Answer {
				n, err := c.Read(buf)
				if err != nil {
					return rawResult{}, err
				}
				pending[i] += n
			}
		}
		k := slices.Min(pending) / s.Answer
		for i := range pending {
			pending[i] -= k * s.Answer
		}
		now := time.Now()
		for range k {
			hist.Record(now.Sub(started[answered%uint64(depth)]))
			answered++
		}
		if now.Before(end) {
			if err := send(k, now); err != nil {
				return rawResult{}, err
			}
		}
	}
	return rawResult{Elapsed: time.Since(begin), CPU: ownCPU() - used, Operations: answered, Bytes: answered * uint64(payload), P50: hist.Quantile(0.5), P99: hist.Quantile(0.99)}, nil
}

// bareStream is the far end of a bare TCP connection, in a process of its own.
type bareStream struct {
	*helper
	address string
	file    string // see shape.File
}

func (h *harness) newBareStream(file string) (*bareStream, error) {
	b := bareStream{file: file}
	var err error
	b.helper, err = h.newHelper("bare TCP stream", streamArg, &b.address)
	if err != nil {
		return nil, err
	}
	return &b, nil
}

// measureStream moves for d what the load moves, to all far ends. What it says of CPU is the sum of theirs.
func measureStream(ctx context.Context, l load, encrypt bool, d time.Duration, far ...*bareStream) (Sample, error) {
	shape := shape{Request: headerBytes, Answer: headerBytes + l.block, TLS: encrypt}
	if l.writes() {
		shape.Request, shape.Answer = shape.Answer, shape.Request
	}
	theirs := func() (sum time.Duration, err error) {
		for _, b := range far {
			used, failed := processCPU(b.process.cmd.Process.Pid)
			sum, err = sum+used, errors.Join(err, failed)
		}
		return sum, err
	}
	used, err := theirs()
	if err != nil {
		return Sample{}, err
	}
	r, err := stream(ctx, far, shape, l.depth, l.block, d)
	if err != nil {
		return Sample{}, err
	}
	after, err := theirs()
	if err != nil {
		return Sample{}, err
	}
	client := r.CPU
	r.CPU = after - used
	s := rawSample(r)
	s.ClientCPUPerOp = micros(client) / float64(r.Operations)
	return s, nil
}
