package sealed

import (
	"bytes"
	"crypto/cipher"
	"crypto/sha256"
	"errors"
	"io"
	"math/rand/v2"
	"slices"
	"testing"
	"unsafe"
)

func session(secret string) Exporter {
	return func(label string, context []byte, length int) ([]byte, error) {
		key := sha256.Sum256(append([]byte(secret+label), context...))
		return key[:length], nil
	}
}

// wire is a socket that counts its writes.
type wire struct {
	bytes.Buffer
	writes int
}

func (w *wire) Write(p []byte) (int, error) {
	w.writes++
	return w.Buffer.Write(p)
}

func (w *wire) Next(n int) ([]byte, error) {
	if w.Len() < n {
		return nil, io.EOF
	}
	return w.Buffer.Next(n), nil
}

func pair(t testing.TB) (*Writer, *wire, *Reader) {
	socket := new(wire)
	w, writing := NewWriter(socket, session("a"))
	r, reading := NewReader(socket, session("a"))
	if err := errors.Join(writing, reading); err != nil {
		t.Fatal(err)
	}
	return w, socket, r
}

func send(t testing.TB, w *Writer, pieces ...[]byte) {
	for _, p := range pieces {
		if n, err := w.Write(p); n != len(p) || err != nil {
			t.Fatalf("wrote %d of %d bytes: %v", n, len(p), err)
		}
	}
	if err := w.Flush(); err != nil || w.Buffered() != 0 {
		t.Fatalf("%d bytes are left: %v", w.Buffered(), err)
	}
}

func TestAnyPiecesArrive(t *testing.T) {
	for seed := range uint64(20) {
		rng, want := rand.New(rand.NewPCG(seed, 1)), make([]byte, 600<<10)
		_, _ = rand.NewChaCha8([32]byte{byte(seed)}).Read(want) // never fails
		cut := func(b []byte) (pieces [][]byte) {
			for len(b) > 0 {
				n := min(len(b), rng.IntN(2<<rng.IntN(10+int(seed)/2)))
				pieces, b = append(pieces, b[:n]), b[n:]
			}
			return pieces
		}
		w, socket, r := pair(t)
		for pieces := range slices.Chunk(cut(want), 1+rng.IntN(2000)) {
			send(t, w, pieces...)
		}
		if bytes.Contains(socket.Bytes(), want[:16]) || bytes.Contains(socket.Bytes(), want[len(want)-16:]) {
			t.Fatalf("seed %d: plain text was sent", seed)
		}
		got := make([]byte, len(want))
		for _, p := range cut(got) {
			if _, err := io.ReadFull(r, p); err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
		}
		if !bytes.Equal(got, want) || socket.Len() != 0 {
			t.Fatalf("seed %d: other bytes arrived, or %d too many", seed, socket.Len())
		}
	}
}

// directCounter counts the plain text that a cipher reads from, or writes to, some memory.
type directCounter struct {
	cipher.AEAD
	memory []byte
	bytes  int
}

func (c *directCounter) count(plain []byte) {
	at := uintptr(unsafe.Pointer(&plain[0])) - uintptr(unsafe.Pointer(&c.memory[0]))
	if at < uintptr(len(c.memory)) {
		c.bytes += len(plain)
	}
}

func (c *directCounter) Seal(dst, nonce, plain, data []byte) []byte {
	c.count(plain)
	return c.AEAD.Seal(dst, nonce, plain, data)
}

func (c *directCounter) Open(dst, nonce, chunk, data []byte) ([]byte, error) {
	plain, err := c.AEAD.Open(dst, nonce, chunk, data)
	if err == nil {
		c.count(plain)
	}
	return plain, err
}

func TestCostOfALargeWrite(t *testing.T) {
	header, payload, landed := make([]byte, 112), make([]byte, 1<<20), make([]byte, 1<<20)
	w, socket, r := pair(t)
	from, to := &directCounter{AEAD: w.aead, memory: payload}, &directCounter{AEAD: r.aead, memory: landed}
	w.aead, r.aead = from, to
	transfer := func() {
		send(t, w, header, payload)
		for _, p := range [][]byte{header[:72], header[72:], landed} {
			if _, err := io.ReadFull(r, p); err != nil {
				t.Fatal(err)
			}
		}
	}
	transfer()
	if from.bytes != len(payload) || to.bytes != len(payload) || socket.writes != 5 {
		t.Errorf("%d bytes were copied to send them and %d to receive them, with %d writes; want 0, 0 and 5",
			len(payload)-from.bytes, len(payload)-to.bytes, socket.writes)
	}
	if n := testing.AllocsPerRun(5, transfer); n != 0 {
		t.Errorf("%v allocations", n)
	}
}

func TestChangedStreamIsRefused(t *testing.T) {
	w, socket, _ := pair(t)
	send(t, w, []byte("one"))
	send(t, w, []byte("two"))
	stream := socket.Bytes()
	one, two := stream[:len(stream)/2], stream[len(stream)/2:]
	check := func(name string, export Exporter, changed []byte, want string) {
		socket := new(wire)
		socket.Buffer.Write(slices.Concat(changed, two, make([]byte, chunkBytes)))
		r, err := NewReader(socket, export)
		if err != nil {
			t.Fatal(err)
		}
		got, err := io.ReadAll(r)
		n, again := r.Read(make([]byte, 10))
		if string(got) != want || !errors.Is(err, ErrCorrupt) || n != 0 || again != err {
			t.Errorf("%s: read %q, and %d bytes after the error %v", name, got, n, err)
		}
	}
	check("dropped", session("a"), two, "")
	check("repeated", session("a"), slices.Concat(one, one), "one")
	check("another session", session("b"), stream, "")
	for bit := range 8 * len(one) {
		changed := slices.Clone(one)
		changed[bit/8] ^= 1 << (bit % 8)
		check("a flipped bit", session("a"), changed, "")
	}
}

func TestKeysChange(t *testing.T) {
	w, socket, r := pair(t)
	w.number, r.number = chunksPerKey-1, chunksPerKey-1
	seal := func() []byte { return w.aead.Seal(nil, make([]byte, len(w.nonce)), nil, nil) }
	before := seal()
	send(t, w, []byte("last"))
	send(t, w, []byte(" first"))
	got, err := io.ReadAll(r)
	if string(got) != "last first" || err != nil || socket.Len() != 0 {
		t.Errorf("read %q: %v", got, err)
	}
	if bytes.Equal(seal(), before) {
		t.Error("the key is the same")
	}
}

// FuzzReader checks that only what the session's writer has sent can be read.
func FuzzReader(f *testing.F) {
	const text = "the only text of the session"
	w, socket, _ := pair(f)
	send(f, w, []byte(text))
	f.Add(socket.Bytes())
	f.Add([]byte{0, 0})
	f.Fuzz(func(t *testing.T, stream []byte) {
		_, socket, r := pair(t)
		socket.Buffer.Write(stream)
		got, err := io.ReadAll(r)
		if len(got) > 0 && string(got) != text {
			t.Errorf("read %q: %v", got, err)
		}
	})
}
