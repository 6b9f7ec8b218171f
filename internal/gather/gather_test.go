package gather

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"testing"
)

// socket reads what was written to it, and counts the calls.
type socket struct {
	net.Conn
	data          bytes.Buffer
	reads, writes int
	during        func() error // each write
}

func (s *socket) Read(p []byte) (int, error) {
	s.reads++
	return s.data.Read(p)
}

func (s *socket) Write(p []byte) (int, error) {
	if s.writes++; s.during != nil {
		if err := s.during(); err != nil {
			return 0, err
		}
	}
	return s.data.Write(p)
}

func TestFewCalls(t *testing.T) {
	want := make([]byte, 4*Bytes+1)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want) // never fails
	for _, piece := range []int{100, 4096, recordBytes + 1, len(want)} {
		s, empty := new(socket), 0
		c := &Conn{Conn: s}
		w := NewWriter(c, c)
		if _, err := io.CopyBuffer(w, struct{ io.Reader }{bytes.NewReader(want)}, make([]byte, piece)); err != nil || w.Buffered() != len(want)-s.data.Len() {
			t.Fatalf("pieces of %d: %d bytes buffered and %d sent: %v", piece, w.Buffered(), s.data.Len(), err)
		}
		c.ReadAhead(func() { empty++ })
		flushed := w.Flush()
		got, err := io.ReadAll(c)
		if err := errors.Join(flushed, err); err != nil || !bytes.Equal(got, want) {
			t.Fatalf("pieces of %d: %d other bytes arrived: %v", piece, len(got), err)
		}
		if s.writes != 5 || s.reads != 6 || empty != s.reads {
			t.Errorf("pieces of %d: %d writes and %d reads, of which %d were announced; want 5, 6 and 6", piece, s.writes, s.reads, empty)
		}
	}
}

func TestRecordWrittenDuringAFlushKeepsItsPlace(t *testing.T) {
	s := new(socket)
	c := &Conn{Conn: s}
	s.during = func() error {
		s.during = nil
		_, err := io.WriteString(c, " key update")
		return err
	}
	w := NewWriter(c, c)
	_, err := io.WriteString(w, "data")
	if err := errors.Join(err, w.Flush()); err != nil || s.data.String() != "data key update" {
		t.Errorf("sent %q: %v", &s.data, err)
	}
}

func TestAlertAfterAFailedFlushIsNotSent(t *testing.T) {
	s := &socket{during: func() error { return net.ErrClosed }}
	c := &Conn{Conn: s}
	if _, err := NewWriter(c, c).Write(make([]byte, 2*Bytes)); !errors.Is(err, net.ErrClosed) {
		t.Fatal(err)
	}
	if _, err := io.WriteString(c, "alert"); err != nil || s.writes != 1 {
		t.Errorf("%d writes: %v", s.writes, err)
	}
}

func TestNextJoinsReads(t *testing.T) {
	want := make([]byte, 3*Bytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(want) // never fails
	s := new(socket)
	s.data.Write(want)
	c := &Conn{Conn: s}
	c.ReadAhead(nil)
	const piece = recordBytes + 18
	for ; len(want) >= piece; want = want[piece:] {
		got, err := c.Next(piece)
		if err != nil || !bytes.Equal(got, want[:piece]) {
			t.Fatalf("other bytes arrived, %d before the end: %v", len(want), err)
		}
	}
	if _, err := c.Next(piece); err != io.EOF || s.reads != 5 {
		t.Errorf("%d reads, want 5: %v", s.reads, err)
	}
}
