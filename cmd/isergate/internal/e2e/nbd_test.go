package e2e

import (
	"bufio"
	wire "encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/isergate/isergate/cache/vfs"
)

// disk is a disk with a volatile write cache for a virtual machine, served by the NBD protocol (fixed newstyle; commands read, write, flush). A
// write is durable when a flush that came after it was answered. It speaks to one machine at a time.
type disk struct {
	path string // of the socket

	mu     sync.Mutex // guards what follows, and is held by each command
	mem    *vfs.Mem
	file   vfs.File
	conn   net.Conn
	broken error                    // a command that should have succeeded
	rules  []*diskRule              // the first that applies to a command spoils it
	healed chan struct{}            // closed when the rules change
	fuse   int                      // writes until the power fails; 0: it does not
	blown  chan struct{}            // closed when it has
	torn   func(off, n int64) int64 // bytes of the write in which the power fails that are done; nil: all
	// Commands since the last cut.
	writes, flushes, unsynced int
}

const diskFile = "/disk"

// newDisk serves a disk with the content of a file until the test ends.
func newDisk(t *testing.T, image string) *disk {
	t.Helper()
	d := &disk{path: filepath.Join(filepath.Dir(image), "nbd"), mem: vfs.NewMem(), healed: make(chan struct{})}
	src, err := os.Open(image)
	if err != nil {
		t.Fatal(err)
	}
	defer src.Close()
	if d.file, err = d.mem.OpenFile(diskFile, os.O_CREATE|os.O_RDWR, 0o600); err != nil {
		t.Fatal(err)
	}
	size := int64(0)
	for buf := make([]byte, 1<<20); ; {
		n, err := io.ReadFull(src, buf)
		if n > 0 {
			if _, err := d.file.WriteAt(buf[:n], size); err != nil {
				t.Fatal(err)
			}
			size += int64(n)
		}
		if err != nil {
			break
		}
	}
	if err := errors.Join(d.file.Sync(), d.mem.SyncDir("/")); err != nil {
		t.Fatal(err)
	}
	l, err := net.Listen("unix", d.path)
	if err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			d.mu.Lock()
			d.conn = c
			d.mu.Unlock()
			var protocol protocolError
			if err := d.serve(c, size); errors.As(err, &protocol) {
				d.mu.Lock()
				d.broken = err
				d.mu.Unlock()
			}
			c.Close()
		}
	}()
	t.Cleanup(func() {
		l.Close()
		d.spoil()
		d.mu.Lock()
		if d.conn != nil {
			d.conn.Close()
		}
		d.mu.Unlock()
		<-done
	})
	return d
}

// uri is how qemu calls it.
func (d *disk) uri() string { return "nbd+unix:///?socket=" + d.path }

// protocolError is what the machine should not have said.
type protocolError struct{ what any }

func (e protocolError) Error() string { return fmt.Sprintf("%+v", e.what) }

// arm has the power fail in the nth write from now on; the channel is closed then. torn says how many bytes of that write are done;
// nil: all.
func (d *disk) arm(n int, torn func(off, n int64) int64) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.fuse, d.torn, d.blown = n, torn, make(chan struct{})
	return d.blown
}

// tornIn is for arm: a write within spans is torn between two sectors.
func tornIn(rng *rand.Rand, spans []span) func(off, n int64) int64 {
	return func(off, n int64) int64 {
		if slices.ContainsFunc(spans, func(s span) bool { return off >= s.off && off+n <= s.off+s.n }) {
			return rng.Int64N(n/512+1) * 512
		}
		return n
	}
}

// restore is the return of the power: what was not flushed has survived as rng says, in blocks of 4 KiB (ext4 does not bear a torn superblock).
func (d *disk) restore(rng *rand.Rand) (writes, flushes, unsynced int, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	writes, flushes, unsynced, err = d.writes, d.flushes, d.unsynced, d.broken
	d.writes, d.flushes, d.unsynced, d.broken = 0, 0, 0, nil
	d.mem = d.mem.CrashClone(rng, vfs.CrashOptions{Whole: true})
	var oerr error
	d.file, oerr = d.mem.OpenFile(diskFile, os.O_RDWR, 0)
	return writes, flushes, unsynced, errors.Join(err, oerr)
}

const (
	nbdOption, nbdRequest, nbdReply         = 0x49484156454f5054, 0x25609513, 0x67446698
	nbdRead, nbdWrite, nbdDisconnect, nbdFl = 0, 1, 2, 3
)

var be = wire.BigEndian

// serve answers one machine.
func (d *disk) serve(c net.Conn, size int64) error {
	in, out := bufio.NewReaderSize(c, 1<<20), bufio.NewWriterSize(c, 1<<20)
	const fixedNewstyle, noZeroes = 1, 2
	fmt.Fprint(out, "NBDMAGICIHAVEOPT")
	if err := errors.Join(wire.Write(out, be, uint16(fixedNewstyle|noZeroes)), out.Flush()); err != nil {
		return err
	}
	if _, err := in.Discard(4); err != nil { // the client's flags
		return err
	}
	for export := false; !export; {
		var option struct {
			Magic           uint64
			Option, DataLen uint32
		}
		if err := wire.Read(in, be, &option); err != nil {
			return err
		}
		if option.Magic != nbdOption {
			return protocolError{option}
		}
		if _, err := in.Discard(int(option.DataLen)); err != nil {
			return err
		}
		reply := func(kind uint32, data ...byte) {
			out.Write(be.AppendUint32(be.AppendUint32(be.AppendUint32(be.AppendUint64(nil, 0x3e889045565a9), option.Option), kind), uint32(len(data))))
			out.Write(data)
		}
		const abort, info, goOn, ack, infoReply, unsupported = 2, 6, 7, 1, 3, 1<<31 | 1
		switch option.Option {
		case info, goOn:
			const hasFlags, sendFlush = 1, 4 // no FUA: the machine flushes in its place
			reply(infoReply, be.AppendUint16(be.AppendUint64([]byte{0, 0}, uint64(size)), hasFlags|sendFlush)...)
			reply(infoReply, be.AppendUint32(be.AppendUint32(be.AppendUint32([]byte{0, 3}, 512), 4096), 1<<25)...)
			reply(ack)
			export = option.Option == goOn
		case abort:
			reply(ack)
			return errors.Join(out.Flush(), io.EOF)
		default:
			reply(unsupported)
		}
		if err := out.Flush(); err != nil {
			return err
		}
	}
	buf := make([]byte, 1<<25)
	for {
		var r struct {
			Magic       uint32
			Flags, Type uint16
			Handle      [8]byte
			Offset      uint64
			Length      uint32
		}
		if err := wire.Read(in, be, &r); err != nil {
			return err
		}
		if r.Magic != nbdRequest || int(r.Length) > len(buf) {
			return protocolError{r}
		}
		data := buf[:r.Length]
		if r.Type == nbdWrite {
			if _, err := io.ReadFull(in, data); err != nil {
				return err
			}
		}
		if r.Type == nbdDisconnect {
			return io.EOF
		}
		status, err := d.command(c, r.Type, data, int64(r.Offset))
		if err != nil {
			return err
		}
		if r.Type != nbdRead || status != 0 {
			data = nil
		}
		out.Write(append(be.AppendUint32(be.AppendUint32(nil, nbdReply), status), r.Handle[:]...))
		out.Write(data)
		if in.Buffered() == 0 {
			if err := out.Flush(); err != nil {
				return err
			}
		}
	}
}

// command does one command of the machine at c, unless its power is off.
func (d *disk) command(c net.Conn, kind uint16, data []byte, off int64) (status uint32, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.conn != c {
		return 0, io.EOF
	}
	defer func() {
		if err != nil {
			d.broken = err
		}
	}()
	status, off, done := d.spoiledLocked(kind, int64(len(data)), off)
	if done {
		return status, nil
	}
	if d.conn != c { // the power failed while the disk did not answer
		return 0, io.EOF
	}
	switch kind {
	case nbdRead:
		_, err = d.file.ReadAt(data, off)
		if errors.Is(err, io.EOF) {
			err = nil
		}
	case nbdWrite:
		d.writes++
		d.unsynced++
		d.fuse--
		if d.fuse == 0 && d.torn != nil {
			data = data[:d.torn(off, int64(len(data)))]
		}
		_, err = d.file.WriteAt(data, off)
		if d.fuse == 0 {
			d.conn = nil
			c.Close()
			close(d.blown)
		}
	case nbdFl:
		err = d.file.SyncData()
		d.flushes++
		d.unsynced = 0
	default:
		return 22, nil // EINVAL
	}
	return 0, err
}

// span is a range of bytes of a disk.
type span struct{ off, n int64 }

func (s span) overlaps(off, n int64) bool { return off < s.off+s.n && s.off < off+n }

// pick is a random block of 4 KiB within spans.
func pick(rng *rand.Rand, spans []span) int64 {
	var total int64
	for _, s := range spans {
		total += s.n / 4096
	}
	at := rng.Int64N(total)
	for _, s := range spans {
		if at < s.n/4096 {
			return s.off + at*4096
		}
		at -= s.n / 4096
	}
	panic("unreachable")
}

// deed is what happens to a command in place of what it asks for.
type deed int

const (
	fail     deed = iota // the answer is EIO
	stall                // there is no answer until the rules change, or for a time
	drop                 // a write is answered and not done
	misplace             // another place is read or written
)

// diskRule spoils commands.
type diskRule struct {
	kinds  []uint16 // of commands
	within []span   // that touch these places; nil: any, flushes too
	times  int      // how many; 0: all
	deed   deed
	hold   time.Duration // of a stall; 0: until the rules change
	to     func(off int64) int64
	done   int // commands that were spoiled
}

// spoil sets the rules; none heals the disk.
func (d *disk) spoil(rules ...*diskRule) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.rules = rules
	close(d.healed)
	d.healed = make(chan struct{})
}

// spoiledBy is how often a rule was applied.
func (d *disk) spoiledBy(r *diskRule) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return r.done
}

// spoiledLocked applies the rules: it says that a command is done, and its status, or at which place to do it. It may let go of the mutex meanwhile.
func (d *disk) spoiledLocked(kind uint16, n, off int64) (status uint32, at int64, done bool) {
	for _, r := range d.rules {
		if !slices.Contains(r.kinds, kind) || r.times > 0 && r.done >= r.times ||
			r.within != nil && !slices.ContainsFunc(r.within, func(s span) bool { return s.overlaps(off, n) }) {
			continue
		}
		r.done++
		switch r.deed {
		case fail:
			return 5, off, true // EIO
		case drop:
			return 0, off, true
		case misplace:
			return 0, r.to(off), false
		case stall:
			healed, over := d.healed, (<-chan time.Time)(nil)
			if r.hold > 0 {
				timer := time.NewTimer(r.hold)
				defer timer.Stop()
				over = timer.C
			}
			d.mu.Unlock()
			select {
			case <-healed:
			case <-over:
			}
			d.mu.Lock()
			return 0, off, false
		}
	}
	return 0, off, false
}

// rot inverts one bit of a written sector within spans, and says where; it fails if it finds none.
func (d *disk) rot(rng *rand.Rand, spans []span) (off int64, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	block := make([]byte, 4096)
	for range 100_000 {
		at := pick(rng, spans)
		if _, err := d.file.ReadAt(block, at); err != nil {
			return 0, err
		}
		if !slices.ContainsFunc(block, func(b byte) bool { return b != 0 }) {
			continue
		}
		at += rng.Int64N(4096)
		return at, d.mem.Corrupt(diskFile, at, []byte{1 << rng.IntN(8)})
	}
	return 0, errors.New("nothing is written there")
}
